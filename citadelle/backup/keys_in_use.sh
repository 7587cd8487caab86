# shellcheck shell=dash
# This prints the stanzas that exist and whose key was delivered, as far as the current one, each
# with the SHA-256 of that key's line. Without /backup, every stanza is taken to exist.
cd /conf || exit
current=$(grep -s '^repo1-path=' pgbackrest.conf | grep -o 'main-.*' || echo main)
# shellcheck disable=SC2012  # Citadelle names these files
for name in $(ls | sed -n 's/^pgbackrest-\(main.*\)\.conf$/\1/p' | LC_ALL=C sort); do
  if [ ! -d /backup ] || [ -e "/backup/$name/backup.info" ]; then
    echo "$name $(sed -n 's/^repo1-cipher-pass=//p' "pgbackrest-$name.conf" | sha256sum)"
  fi
  [ "$name" != "$current" ] || break
done

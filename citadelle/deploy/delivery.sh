# shellcheck shell=dash
# Runs in the short-lived container: /new is a tmpfs, /volumes/<name> each container's volume. With
# an argument, files that the archive lacks stay. Prints the names of the volumes that it changed.
set -eu
# Not the SELinux label: that of /new has this container's own level, which no other may read.
copy() { cp -dR --preserve=mode,ownership,timestamps "$@"; }
tar -x -C /new
for new in /new/*; do
  name=${new##*/}; volume=/volumes/$name
  # Byte for byte: what an interrupted delivery left, or somebody edited, is put right again.
  if diff --recursive --brief "$new" "$volume" >/dev/null; then continue; fi
  cd "$new"
  if [ -d "$volume/tls" ] && [ "$(stat -c %u .)" = "$(stat -c %u "$volume")" ]; then
    # Only what differs, each by a rename: a reader never misses a file, and its ctime tells.
    changed=$(find . -type f | while read -r file; do
      cmp -s "$file" "$volume/$file" || { copy "$file" "$volume/$file.new"; echo "$file"; }
    done)
    echo "$changed" | while read -r file; do
      [ -z "$file" ] || mv -f "$volume/$file.new" "$volume/$file"
    done
  else
    copy --remove-destination . "$volume/"
  fi
  [ $# -gt 0 ] || (cd "$volume" && find . -type f) | while read -r file; do
    [ -e "$file" ] || rm -f "$volume/$file"
  done
  echo "$name"
done

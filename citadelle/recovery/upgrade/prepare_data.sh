# shellcheck shell=dash
# $1 is the wanted version. The script undoes or completes an interrupted run, and prints "oui" if
# the data already have that version. The old files stay intact until the new version runs:
# pg_upgrade only renames pg_control.
set -eu
: "${pgdata:?}" "${next:?}" "${trash:?}"
if [ ! -e "$pgdata" ]; then mv "$next" "$pgdata"; fi
control="$pgdata/global/pg_control"
if [ -e "$control.old" ]; then mv "$control.old" "$control"; fi
rm -rf "$next" "$trash"
if [ "$(cat "$pgdata/PG_VERSION")" = "$1" ]; then echo oui; exit; fi
mkdir -m 750 "$next"
chown --reference="$pgdata" "$next"

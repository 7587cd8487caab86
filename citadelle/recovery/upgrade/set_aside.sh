# shellcheck shell=dash
# If the data have version $1, move them to $2, replacing what an interrupted command left there.
set -eu
: "${print_version:?}" "${pgdata:?}" "${trash:?}" "${create_pgdata:?}"
if [ "$(eval "$print_version")" = "$1" ]; then rm -rf "$2"; mv "$pgdata" "$2"; fi
rm -rf "$trash"
eval "$create_pgdata"

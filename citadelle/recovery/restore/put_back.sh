# shellcheck shell=dash
# Undoes put_aside.sh, and prints the role of the data that are then in place.
set -eu
: "${pending:?}" "${pgdata:?}" "${create_pgdata:?}"
if [ -e "$pending" ]; then rm -rf "$pgdata"; mv "$pending" "$pgdata"; eval "$create_pgdata"; fi
if [ -e "$pgdata/standby.signal" ]; then echo replica
elif [ -e "$pgdata/PG_VERSION" ]; then echo primary; fi

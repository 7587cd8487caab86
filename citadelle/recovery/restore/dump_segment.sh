# shellcheck shell=dash
# $1 is a segment and $2 the bin directory. pg_waldump may report an error at the segment's end.
set -eu
: "${state_folder:?}" "${restore_command:?}" "${data:?}" "${waldump_done:?}"
cd "$state_folder"; trap 'rm -f "$1"' EXIT
get() { eval "$restore_command \"\$@\""; }
(cd "$data/pgdata"; get "$state_folder" "$1" "$state_folder/$1" once)
LC_ALL=C "$2/pg_waldump" --rmgr=Database "$1" 2>&1 && echo "$waldump_done" || true

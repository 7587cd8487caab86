# shellcheck shell=dash
# Puts the former version's data back in place, unless that is already done.
set -eu
: "${former:?}" "${pgdata:?}" "${trash:?}"
if [ -e "$former" ]; then
  if [ -e "$pgdata" ]; then rm -rf "$trash"; mv "$pgdata" "$trash"; fi
  mv "$former" "$pgdata"
fi

# shellcheck shell=dash
# Moves the data aside before a restore, unless an interrupted one has already done so.
set -eu
: "${pending:?}" "${pgdata:?}"
if [ ! -e "$pending" ]; then
  if [ -e "$pgdata" ]; then mv "$pgdata" "$pending"; else mkdir "$pending"; fi
fi

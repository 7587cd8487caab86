# shellcheck shell=sh
# Keep a node's data as a restore does. It may be run again after an interruption.
: "${pgdata:?}" "${former:?}" "${pending:?}" "${record:?}"

# If the node was lost in the middle of the restore, its data are already set aside.
if [ ! -e "$pending" ] && [ -e "$pgdata/PG_VERSION" ]; then
  mv "$pgdata" "$pending"
fi
rm -rf "$pgdata"
if [ -e "$pending" ]; then
  # A restore only starts once the operator has given up what the previous one kept.
  rm -rf "$former"
  mv "$pending" "$former"
fi
rm -f "$record"

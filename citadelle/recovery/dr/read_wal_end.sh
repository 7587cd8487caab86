# shellcheck shell=dash
# Prints the last commit, then the error that pg_waldump reports at the end of the WAL.
: "${pgdata:?}"
pg_waldump --path="$pgdata/pg_wal" --timeline="$1" --start="$2" --rmgr=Transaction 2> /tmp/end \
  | grep -o '^[^;]* desc: COMMIT [^ ]* [^ ]* UTC' | tail -n 1
cat /tmp/end

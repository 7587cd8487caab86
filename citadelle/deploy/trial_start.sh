# shellcheck shell=bash
# Starts PostgreSQL with the settings on standard input, in bootstrap mode: initdb's first step,
# which takes a tenth of its time. Memory is reduced, because the cluster runs beside it. A module's
# settings are read only by a full server, which merely warns about those that it rejects.
set -eu
cd /tmp
cat > base.conf
set -- -c config_file=/tmp/base.conf "$@"
# These modes have no timer for a transaction. The file's value is checked all the same.
small=(-c shared_buffers=16MB -c huge_pages=off -c transaction_timeout=0)
refused() { grep -E 'WARNING|FATAL|PANIC|HINT|DETAIL|LOG: .*parameter' log >&2; exit 1; }
mkdir -m 700 boot
mkdir -p boot/{global,base/1,pg_multixact/{members,offsets},pg_logical/{snapshots,mappings}} \
    boot/pg_{wal,xact,subtrans,notify,replslot,twophase,tblspc,stat,dynshmem,serial,commit_ts}
touch boot/postgresql.auto.conf
basename "${0%/bin}" | tee boot/PG_VERSION > boot/base/1/PG_VERSION
"$0/postgres" --boot -F -X 16777216 -D boot "$@" "${small[@]}" < /dev/null 2> log || refused
set -- "$@" -c shared_preload_libraries=pg_stat_statements
if grep -q '^pg_stat_statements\.' base.conf; then
    "$0/initdb" --pgdata=data --auth=peer --no-sync > said
    "$0/postgres" --single -D data "$@" "${small[@]}" template1 < /dev/null > said 2> log || refused
    if grep -q WARNING log; then refused; fi
fi

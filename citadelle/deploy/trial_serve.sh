# shellcheck shell=bash
# Starts a whole server with the nodes' libraries, since one may fail only once it serves, and then
# with a copy's. credcheck 3.0 crashes on ALTER ROLE CURRENT_USER with some of its settings. An
# error of these statements, or of a worker that misses its database, is no reason to refuse.
set -eu
cd /tmp
cat > base.conf
nodes=$1 copies=$2
shift 2
export PGHOST=/tmp PGUSER=postgres
refused() {
    grep -E "$1|FATAL|PANIC|terminated by|Failed process" log | cut -d ']' -f 2- >&2
    exit 1
}
unknown='WARNING: .*parameter|too many background workers'
"$0/initdb" --pgdata=data --username=postgres --auth=trust --no-sync > said
serve() {
    "$0/postgres" -D data -F -k /tmp -c listen_addresses= -c lc_messages=C -c shared_buffers=16MB \
        -c huge_pages=off -c restart_after_crash=off "$@" > said 2> log &
    until "$0/pg_isready" --quiet; do
        kill -0 $! 2> said || refused 'LOG: .*parameter|WARNING|DETAIL|HINT'
        sleep 0.2
    done
    "$0/psql" -c 'SELECT count(*) FROM pg_class' \
        -c "ALTER ROLE CURRENT_USER PASSWORD 'Only-a-trial-of-30-characters!'" &> said || true
    "$0/psql" -c SELECT &> said || { cat said >> log; refused psql; }
    # shellcheck disable=SC2015  # either failure is a refusal
    kill -INT $! 2> said && wait $! || refused "$unknown"
    if grep -qE "$unknown" log; then refused "$unknown"; fi
}
serve -c config_file=/tmp/base.conf "$@" -c "shared_preload_libraries=$nodes"
serve -c "shared_preload_libraries=$copies"

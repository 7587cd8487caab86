# shellcheck shell=dash
# This takes the directory of the binaries and the port, reads the password, and prints a key and
# its certificate. Both projects load pg_stat_statements.
set -eu
: "${socket:?}" "${common_name:?}"
read -r password
printf %s "$password" | "$1/initdb" --pgdata=/tmp/data --no-sync --locale=C.UTF-8 \
  --username=postgres --auth=scram-sha-256 --pwfile=/dev/stdin >/dev/null
"$1/pg_ctl" start --silent --pgdata=/tmp/data --log=/tmp/log --options="-p $2 -k $socket \
  -c listen_addresses= -c max_connections=1100 -c shared_preload_libraries=pg_stat_statements \
  -c max_wal_size=128MB"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 1 \
  -subj "/CN=$common_name" -keyout /dev/stdout 2>/dev/null

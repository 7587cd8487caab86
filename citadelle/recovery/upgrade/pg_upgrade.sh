# shellcheck shell=dash
# $1 and $2 are the versions, and $3 is the superuser, trusted because the container is isolated. $4
# to $7 are the limits on slots (which may be logical), prepared transactions, locks and
# connections. The last three must be the cluster's: Patroni never starts with less than the control
# file says. $8 lists the libraries that must be preloaded. TimescaleDB's jobs are disabled; pg_cron
# is not loaded, since pg_upgrade does not need it, and so runs no job. credcheck must accept the
# roles' verifiers. PGOPTIONS overrides a database's settings that would refuse the login.
set -eu
: "${next:?}" "${pgdata:?}"
cd /tmp
export PGOPTIONS='-crole=none -csession_preload_libraries= -clocal_preload_libraries='
echo 'local all all trust' > hba
printf '%s\n' "hba_file = '/tmp/hba'" "shared_preload_libraries = '$8'" \
  'timescaledb.max_background_workers = 0' 'credcheck.encrypted_password_allowed = on' \
  'wal_level = logical' "max_replication_slots = $4" "max_prepared_transactions = $5" \
  "max_locks_per_transaction = $6" "max_connections = $7" > server.conf
old=/usr/lib/postgresql/$1/bin new=/usr/lib/postgresql/$2/bin
# shellcheck disable=SC2015  # the failure of either program is reported
"$new/initdb" --pgdata="$next" --username="$3" --encoding=UTF8 --locale=C.UTF-8 --data-checksums \
  --allow-group-access --auth=peer > log 2>&1 &&
"$new/pg_upgrade" --link --jobs=2 --username="$3" --socketdir=/tmp \
  --old-bindir="$old" --old-datadir="$pgdata" --old-options='-c config_file=/tmp/server.conf' \
  --new-bindir="$new" --new-datadir="$next" --new-options='-c config_file=/tmp/server.conf' \
  > log 2>&1 || {
    grep -v ' ok$' log | tail -n 4
    find "$next/pg_upgrade_output.d" -name '*.txt' -exec head -n 4 {} +
    exit 1
  }

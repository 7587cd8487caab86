# shellcheck shell=dash
# Queue the new timeline's history for archiving, so that no other timeline takes its number. Clear
# the recovery settings, which a replica would otherwise inherit with its copy of the data.
set -eu
: "${pgdata:?}"
cd "$pgdata"
# shellcheck disable=SC2012  # hexadecimal names
newest=$(ls pg_wal/*.history | tail -n 1)
touch "pg_wal/archive_status/$(basename "$newest").ready"
: > postgresql.auto.conf

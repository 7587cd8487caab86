#!/bin/sh
# Usage: server.sh DATA, with PASSWORD in the environment.
# Starts a throw-away PostgreSQL that loads `announce`, for one ordinary role that connects with TLS.
set -eu
data=$1
initdb --no-sync --auth=trust --encoding=UTF8 "$data" > /dev/null
cd "$data"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=standalone \
  -addext subjectAltName=IP:127.0.0.1 -keyout server.key -out server.crt
printf '%s\n' 'local all postgres trust' 'hostssl all client all password' > pg_hba.conf
cat >> postgresql.conf <<END
listen_addresses = '*'
ssl = on
shared_preload_libraries = announce
fsync = off
# Each case logs in, and most of them cause errors.
scram_iterations = 1
log_min_error_statement = panic
END
postgres --single -D "$data" postgres > /dev/null <<END
CREATE ROLE client LOGIN PASSWORD '$PASSWORD'
CREATE DATABASE utf8 OWNER client
CREATE DATABASE latin1 OWNER client ENCODING LATIN1 LOCALE 'C' TEMPLATE template0
CREATE DATABASE ascii OWNER client ENCODING SQL_ASCII LOCALE 'C' TEMPLATE template0
END
LD_PRELOAD=$(dirname "$(command -v postgres)")/../lib/read_hook.so exec postgres -D "$data"

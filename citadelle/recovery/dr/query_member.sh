# shellcheck shell=dash
# The script reads one JSON line each for the login, a transaction that writes, and the range query,
# then etcd's configuration. It prints one JSON line per response: anonymous request, login,
# members, users, roles, keys. The token is passed in a file, never as an argument.
set -eu
umask 077
port=$1 left=$2
IFS= read -r login; printf %s "$login" > /tmp/login
IFS= read -r put
IFS= read -r question; printf %s "$question" > /tmp/question
cat > /tmp/etcd.yml
: > /tmp/token
if [ -d /source ]; then
  # The member may be writing, and etcd cannot start on a database that is ahead of its WAL.
  mkdir -p /tmp/data/member
  cp -R /source/etcd/member/snap /tmp/data/member
  cp -R /source/etcd/member/wal /tmp/data/member
fi
etcd --config-file=/tmp/etcd.yml 2> /tmp/log & pid=$!
ask() {
  curl --silent --max-time 5 --cacert /etc/citadelle/tls/ca-dcs-client.crt \
    --cert /etc/citadelle/tls/dcs-server.crt --key /etc/citadelle/tls/dcs-server.key \
    --header @/tmp/token "$@"
}
end=$(($(date +%s) + left))
until ask "https://localhost:$port/health" | grep -q '"health":"true"'; do
  if [ "$(date +%s)" -ge "$end" ] || ! kill -0 "$pid" 2> /dev/null; then
    grep -m 1 '^panic: ' /tmp/log >&2 || tail -n 4 /tmp/log >&2
    exit 1
  fi
  sleep 1
done
call() { ask --data "$2" "https://localhost:$port/v3$1"; echo; }
call /auth/user/list '{}'
call /auth/authenticate @/tmp/login | tee /tmp/answer
sed -n 's/.*"token":"\([^"]*\)".*/Authorization: \1/p' /tmp/answer > /tmp/token
call /cluster/member/list '{}'
call /auth/user/list '{}'
call /auth/role/list '{}'
call /kv/txn "$put" > /dev/null
call /kv/range @/tmp/question
kill "$pid"
wait "$pid" || true  # its status is the signal just sent

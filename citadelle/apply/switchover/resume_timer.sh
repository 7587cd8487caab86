# shellcheck shell=dash
# Arguments: token file, token, seconds, socket directory, port, then psql's option for each RESUME.
# PgBouncer refuses a RESUME of what is not paused or no longer declared: that is success. After any
# other failure, all are tried again, for a minute.
: "${console:?}" "${not_paused:?}"
set -u
file=$1 token=$2 left=$3 whole=$3 directory=$4 port=$5
shift 5
if [ -r "$file" ] && read -r _ other < "$file" && kill -0 "$other" 2>/dev/null; then exit 3; fi
echo "$token $$" > "$file"
while [ "$left" -gt 0 ]; do
  sleep 1
  left=$((left - 1))
  [ ! -e "$file.renew" ] || { rm -f "$file.renew"; left=$whole; }
  [ -r "$file" ] && read -r held _ < "$file" && [ "$held" = "$token" ] || exit 0
done
tries=60
while [ "$#" -gt 0 ] && [ "$tries" -gt 0 ]; do
  said=$(psql --host="$directory" --port="$port" --username=pgbouncer --no-password \
    --no-psqlrc --quiet "$@" "$console" 2>&1) && [ -z "$said" ] && break
  printf '%s\n' "$said" | grep -aqv -e "$not_paused" -e "no such database" || break
  tries=$((tries - 1))
  sleep 1
done
rm -f "$file"

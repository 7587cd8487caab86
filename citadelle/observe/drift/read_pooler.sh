# shellcheck shell=dash
# The private socket needs no password, so it answers even when every login fails. The first section
# says whether a command holds a pause (apply/switchover/resume_timer.sh).
: "${separator:?}" "${socket_directory:?}" "${console:?}"
[ -r "$2" ] && read -r _ pid < "$2" && kill -0 "$pid" 2> /dev/null && echo armed
printf %s "$separator"; cat /etc/citadelle/pgbouncer.ini /etc/pgbouncer/image.ini
exec psql --host="$socket_directory" --port="$1" --username=pgbouncer -wXq --csv \
  -c "\\echo -n $separator" -c 'SHOW CONFIG' -c "\\echo -n $separator" -c 'SHOW DATABASES' \
  -c "\\echo -n $separator" -c 'SHOW STATE' "$console"

# shellcheck shell=dash
# This reads "address port" lines and prints those that got no answer. /dev/tcp needs bash.
: "${try_seconds:?}"
export LC_ALL=C
while read -r address port; do
  { said=$(timeout "$try_seconds" bash -c "exec 3<>/dev/tcp/$address/$port" 2>&1)
    case $?$said in 0*|*refused*) ;; *) echo "$address $port" ;; esac; } &
done
wait

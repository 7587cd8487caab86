# shellcheck shell=dash
# $1 is the pattern, and $2 is empty if at least one process must match. The rest is a command that
# is run with each matching PID except 1. A process that has exited meanwhile is no failure.
pattern=$1; reached=$2; shift 2
for directory in /proc/[0-9]*; do
  pid=${directory#/proc/}
  if [ "$pid" != 1 ] && tr '\0' ' ' 2>/dev/null < "$directory/cmdline" | grep -q "$pattern"; then
    if "$@" "$pid"; then reached=1; fi
  fi
done
[ -n "$reached" ]

# shellcheck shell=dash
# This prints each process's CPU time in ticks (proc_pid_stat(5)), then its title.
for process in /proc/[0-9]*; do
  read -r stat < "$process/stat" || continue
  # shellcheck disable=SC2086  # split into fields
  set -- ${stat##*) }
  echo "$((${12} + ${13})) $(tr '\0\n' '  ' < "$process/cmdline")"
done 2> /dev/null

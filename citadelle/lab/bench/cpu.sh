# shellcheck shell=dash
# Given a root and some PIDs, this prints the CPU time (us) of each one's cgroup, v1 or v2. It
# prints nothing for one that it cannot read; cpu.py counts the lines and reports the error.
root=$1; shift
for pid; do
  groups=$root/proc/$pid/cgroup
  old=$(sed -n 's/^[0-9]*:\([^:]*cpuacct[^:]*\):/\1/p' "$groups")
  if [ -n "$old" ]; then sed 's/^/cpu /; s/$/e-3/' "$root/sys/fs/cgroup/$old/cpuacct.usage"
  else sed -n 's/^usage_usec/cpu/p' "$root/sys/fs/cgroup$(sed -n 's/^0:://p' "$groups")/cpu.stat"
  fi
done 2>/dev/null || true

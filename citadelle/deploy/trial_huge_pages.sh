# shellcheck shell=bash
# This runs after trial_start.sh. It prints how many huge pages one PostgreSQL needs, and how many
# the machine has.
"$0/postgres" -C shared_memory_size_in_huge_pages -D boot "$@" 2> log || refused
sed -n 's/^HugePages_Total: *//p' /proc/meminfo

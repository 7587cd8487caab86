# shellcheck shell=sh
# Runs a program in a container for whole_output.py, and stays until its output has been read.
# The input is a line with the end mark, then chunks that each follow a line with their size, then
# a size of 0. It is closed only once the end mark has arrived.
read -r mark || exit
copy_input() {
    while read -r size && [ "$size" != 0 ]; do
        dd bs=64K count="$size" iflag=count_bytes,fullblock status=none 2> /dev/null || return
    done
}
run_program() {
    copy_input | "$@" 3>&- 4>&-
    echo "code $?" >&4
}
exec 3>&1
# dd reports how many bytes it has passed on.
report=$({ run_program "$@" | LC_ALL=C dd bs=1M 2>&4 >&3; } 4>&1)
printf '\000%s%s\000' "$mark" "$report"
cat > /dev/null

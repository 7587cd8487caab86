# shellcheck shell=dash
# Stop every process except 1 for $1 seconds. Print /proc/PID/stat, as it was at the end of that
# time, for the process whose PID is on the first line of the file $2.
kill -s STOP -- -1
sleep "$1"
read -r pid < "$2" && read -r stat < "/proc/$pid/stat"
kill -s CONT -- -1
echo "$stat"

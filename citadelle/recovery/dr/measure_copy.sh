# shellcheck shell=dash
# Prints the bytes that the copy named $1 will take, then the free bytes.
: "${pgdata:?}" "${folder:?}"
rm -rf "${folder:?}"/*.partial
if [ -e "$folder/$1" ]; then
  echo 0
elif cp --reflink=always "$pgdata/global/pg_control" "$folder/$1.partial" 2> /dev/null; then
  # The copy shares the blocks of the data. The WAL may be on another disk.
  du -sb "$pgdata/pg_wal/" | cut -f 1
else
  du -sbL "$pgdata" | cut -f 1
fi
rm -f "$folder/$1.partial"
df --output=avail --block-size=1 "$folder" | tail -n 1

# shellcheck shell=dash
# Copies a stopped node's data, with their WAL, to the folder named $1 unless it exists.
: "${pgdata:?}" "${folder:?}"
[ ! -e "$folder/$1" ] || exit 0
copy=$folder/$1.partial
cp --archive --dereference --reflink=auto "$pgdata" "$copy"
rm -f "$copy/postmaster.pid" "$copy/standby.signal"
# Opened, the copy must reach neither the repository, nor another server, nor the node's own log.
cat > "$copy/postgresql.auto.conf" << SETTINGS
listen_addresses = ''
unix_socket_directories = '/tmp'
archive_mode = off
logging_collector = off
log_destination = stderr
synchronous_standby_names = ''
max_logical_replication_workers = 0
max_worker_processes = 0
shared_buffers = 128MB
huge_pages = off
default_transaction_read_only = on
SETTINGS
sync --file-system "$copy"
mv "$copy" "$folder/$1"
sync "$folder"

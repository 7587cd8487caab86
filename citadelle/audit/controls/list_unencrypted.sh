# shellcheck shell=dash
# This script takes the path of sysfs and some folders, and prints the unencrypted folders with
# their device. An LVM or RAID device is encrypted if all its underlying devices are. dm-integrity
# and dm-verity also have a CRYPT- prefix, but do not encrypt.
encrypted() (
  grep -Eqs '^CRYPT-(LUKS|PLAIN)' "$1/dm/uuid" && exit
  [ ! -e "$1/partition" ] || set -- "$1/.."
  for below in "$1"/slaves/*; do [ -e "$below" ] && encrypted "$below" || exit 1; done
)
sys=$1; shift
for folder; do
  # This folder exists only where the WAL has its own volume. Any other missing one is an error.
  if [ "$folder" = /var/lib/wal ] && [ ! -e "$folder" ]; then continue; fi
  device=$(stat --format=%Hd:%Ld "$folder") || exit
  encrypted "$sys/dev/block/$device" || echo "$folder $device"
done

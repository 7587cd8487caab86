"""Check that the data, the WAL, the logs and the backups are on dm-crypt, on each server."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.audit.control import Finding
from citadelle.audit.reads import conclude, inside, on_each
from citadelle.model.cluster import Cluster

NODE_FOLDERS = {
    "/var/lib/citadelle": "données",
    "/var/lib/wal": "WAL",
    "/var/log/citadelle": "journal",
}
REPOSITORY_FOLDERS = {
    "/var/lib/pgbackrest/backup": "sauvegardes",
    "/var/lib/pgbackrest/archive": "WAL archivé",
    "/var/lib/pgbackrest/drill": "essais de restauration",
}
# This script takes the path of sysfs and some folders, and prints the unencrypted folders with
# their device. An LVM or RAID device is encrypted if all its underlying devices are. dm-integrity
# and dm-verity also have a CRYPT- prefix, but do not encrypt.
LIST_UNENCRYPTED = """
encrypted() (
  grep -Eqs '^CRYPT-(LUKS|PLAIN)' "$1/dm/uuid" && exit
  [ ! -e "$1/partition" ] || set -- "$1/.."
  for below in "$1"/slaves/*; do [ -e "$below" ] && encrypted "$below" || exit 1; done
)
sys=$1; shift
for folder; do
  [ -e "$folder" ] || continue
  device=$(stat --format=%Hd:%Ld "$folder") || exit
  encrypted "$sys/dev/block/$device" || echo "$folder $device"
done
"""


def _encryption_at_rest(cluster: Cluster) -> Finding:
    """Check in each server's sysfs that data, WAL, logs and backups are stored on dm-crypt."""
    topology = cluster.topology
    folders = dict.fromkeys(cluster.pg, NODE_FOLDERS) | {
        f"{n}-jobs": REPOSITORY_FOLDERS for n in topology.backup
    }

    def faults(name: str) -> Iterator[str]:
        output = inside(cluster, name, "sh", "-c", LIST_UNENCRYPTED, "sh", "/sys", *folders[name])
        rows = map(str.split, output.splitlines())
        if clear := ", ".join(f"{folders[name][folder]} ({device})" for folder, device in rows):
            yield f"sans dm-crypt sur {topology.container(name).machine.name} : {clear}"

    good = "données, WAL, journaux et sauvegardes sur dm-crypt"
    return conclude(on_each([*folders], faults), good, "lsblk -o NAME,MAJ:MIN,TYPE,MOUNTPOINT")

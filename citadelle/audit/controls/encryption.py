"""Whether the data, the WAL, the logs and the backups lie on dm-crypt, on each server."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.audit.control import Finding
from citadelle.audit.reads import everywhere, inside, judged
from citadelle.model.cluster import Cluster

NODE = {"/var/lib/citadelle": "données", "/var/lib/wal": "WAL", "/var/log/citadelle": "journal"}
REPOSITORY = {
    "/var/lib/pgbackrest/backup": "sauvegardes",
    "/var/lib/pgbackrest/archive": "WAL archivé",
    "/var/lib/pgbackrest/drill": "essais de restauration",
}
# Given sysfs and some folders, prints those that are in clear, with their device. LVM and RAID are
# encrypted when all that they lie on is. dm-integrity and dm-verity are CRYPT- too, and in clear.
IN_CLEAR = """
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


def at_rest(cluster: Cluster) -> Finding:
    """Ask each server's kernel, from the containers that mount them."""
    topology = cluster.topology
    places = dict.fromkeys(cluster.pg, NODE) | {f"{n}-jobs": REPOSITORY for n in topology.backup}

    def faults(name: str) -> Iterator[str]:
        said = inside(cluster, name, "sh", "-c", IN_CLEAR, "sh", "/sys", *places[name])
        rows = map(str.split, said.splitlines())
        if clear := ", ".join(f"{places[name][folder]} ({device})" for folder, device in rows):
            yield f"sans dm-crypt sur {topology.container(name).machine.name} : {clear}"

    good = "données, WAL, journaux et sauvegardes sur dm-crypt"
    return judged(everywhere([*places], faults), good, "lsblk -o NAME,MAJ:MIN,TYPE,MOUNTPOINT")

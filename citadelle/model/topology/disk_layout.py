"""Map volumes to the dedicated disks of ``machines.yml``, and say which exporter measures each."""

from __future__ import annotations

import hashlib

from citadelle.model.topology.inventory import DISKS, kind_of
from citadelle.model.topology.layout import Topology
from citadelle.model.topology.roles import UID, Role

# Containers mount the gauge volumes at this path.
GAUGES = "/var/lib/disques"


def node_of(volume: str) -> str:
    """Return a volume's node: ``pg1`` for ``data-pg1``, and for a copy of it."""
    return volume.rpartition("-")[2]


def is_wal(volume: str) -> bool:
    """Tell whether this is a WAL volume, which only exists with a dedicated disk."""
    return volume.startswith("wal-")


def owner(volume: str) -> tuple[int, int]:
    """Return the account and group that the images give to a volume's mount point."""
    part, postgres = volume.partition("-")[0], UID[Role.PG]
    if part in ("archive", "backup", "copies"):
        return UID[Role.BACKUP], postgres
    if volume.startswith(("data-watch", "silences-")):
        return UID[Role.WATCH], UID[Role.WATCH]
    if part == "spool":  # a gateway opens its own as root
        writer = 0 if volume.endswith("-gw") else UID[Role(kind_of(node_of(volume)))]
        return writer, writer
    return (postgres, postgres) if part in ("log", "journal", "wal", "drill") else (0, 0)


def paths(topology: Topology) -> dict[str, str]:
    """Return the mount point of each volume on a dedicated disk, by its unprefixed name."""
    return {
        f"{part}-{node.name}": path
        for node in topology.inventory.nodes
        for key, path in node.disks
        for part in DISKS[node.kind][key]
    }


def wal(topology: Topology, node: str) -> list[str]:
    """Return a node's WAL volume, to mount at WAL_DISK; none when the WAL is with the data."""
    name = f"wal-{node}"
    return [f"{topology.settings.cluster_name}_{name}"] if name in paths(topology) else []


def wal_disk(topology: Topology, node: str) -> str:
    """Return the mount point that holds a node's WAL, or "" for the engine's storage."""
    wanted = paths(topology)
    return wanted.get(f"wal-{node}") or wanted.get(f"data-{node}", "")


def wal_neighbours(topology: Topology, node: str) -> tuple[int, bool]:
    """Return how many nodes fill the disk of a node's WAL, and whether they put only WAL there."""
    wanted = paths(topology)
    disk = wal_disk(topology, node)
    near = [other for other in topology.nodes if topology.machine(other) == topology.machine(node)]
    with_data = set()
    with_wal = set()
    for other in near:
        if other in topology.pg and wanted.get(f"data-{other}", "") == disk:
            with_data.add(other)
        # A repository on the same disk holds the data at least once more.
        if other in topology.backup and wanted.get(f"backup-{other}", "") == disk:
            with_data.add(other)
        if other in topology.pg and wal_disk(topology, other) == disk:
            with_wal.add(other)
    return len(with_data | with_wal), bool(disk) and not with_data


def gauges(topology: Topology, node: str) -> dict[str, str]:
    """Return the other volumes whose disk a node's exporter measures, by gauge name.

    A gauge is a volume on the mount point itself, where no data can be read: the exporter thus does
    not depend on the data volume. etcd has no exporter, so a node of its machine measures it.
    """
    machine = topology.machine(node)
    wanted = paths(topology)
    with_exporter = (*topology.pg, *topology.backup)
    near = [other for other in with_exporter if topology.machine(other) == machine]
    if not topology.watch or node not in near:
        return {}
    volumes = [f"wal-{node}", f"log-{node}"]
    if node == near[0]:
        volumes += [f"data-{etcd}" for etcd in topology.etcd if topology.machine(etcd) == machine]
    measured = {}
    for volume in volumes:
        if volume in wanted:
            # The name includes the path, because the engine cannot change a volume's path.
            digest = hashlib.sha256(f"{volume}{wanted[volume]}".encode()).hexdigest()
            measured[f"gauge{digest[:8]}-{node}"] = volume
    return measured


def folder(cluster: str, volume: str) -> str:
    """Return a volume's directory below a mount point; it is absent if the disk is unmounted."""
    return f"{cluster}/{volume}"


def devices(topology: Topology) -> dict[str, str]:
    """Return the host directory that each volume is bound to, gauges included."""
    wanted, name = paths(topology), topology.settings.cluster_name
    measured = (row for node in topology.nodes for row in gauges(topology, node).items())
    return {
        **{volume: f"{path}/{folder(name, volume)}" for volume, path in wanted.items()},
        **{gauge: wanted[volume] for gauge, volume in measured},
    }

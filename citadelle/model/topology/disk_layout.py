"""Which volumes ``machines.yml`` puts on a dedicated disk, and who measures those disks."""

from __future__ import annotations

import hashlib

from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import DISKS
from citadelle.model.topology.roles import UID, Role

# In the containers: the WAL's disk (docker/postgres/disks.py), and those that are only measured.
WAL, GAUGES = "/var/lib/wal", "/var/lib/disques"


def node_of(volume: str) -> str:
    """Return whose volume it is: ``pg1`` for ``data-pg1``, and for a copy of it."""
    return volume.rpartition("-")[2]


def is_wal(volume: str) -> bool:
    """Tell whether it is one of those that only exist for a dedicated disk."""
    return volume.startswith("wal-")


def owner(volume: str) -> tuple[int, int]:
    """Return the account and group that the images give to a volume's mount point."""
    part, postgres = volume.partition("-")[0], UID[Role.PG]
    if part in ("archive", "backup", "copies"):
        return UID[Role.BACKUP], postgres
    if volume.startswith("data-watch"):
        return UID[Role.WATCH], UID[Role.WATCH]
    return (postgres, postgres) if part in ("log", "wal", "drill") else (0, 0)


def paths(topology: Topology) -> dict[str, str]:
    """Return the mount point of each volume that has a disk, by its name without the cluster's."""
    return {
        f"{part}-{node.name}": path
        for node in topology.inventory.nodes
        for key, path in node.disks
        for part in DISKS[node.kind][key]
    }


def wal(topology: Topology, node: str) -> list[str]:
    """Return the volume of a node's WAL, to mount at WAL; nothing when it is among them."""
    name = f"wal-{node}"
    return [f"{topology.settings.cluster_name}_{name}"] if name in paths(topology) else []


def gauges(topology: Topology, node: str) -> dict[str, str]:
    """Return the volumes whose disk a node's exporter measures beside its own, by gauge.

    A gauge is a volume on the mount point itself, where nothing can be read: the exporter does not
    depend on the data, nor stop with them. etcd has no exporter: a neighbour measures for it.
    """
    machine, wanted = topology.machine(node), paths(topology)
    near = [one for one in (*topology.pg, *topology.backup) if topology.machine(one) == machine]
    if not topology.watch or node not in near:
        return {}
    volumes = [f"wal-{node}", f"log-{node}"]
    if node == near[0]:
        volumes += [f"data-{one}" for one in topology.etcd if topology.machine(one) == machine]
    # Another path is another volume: the engine cannot change one.
    return {
        f"gauge{hashlib.sha256(f'{v}{wanted[v]}'.encode()).hexdigest()[:8]}-{node}": v
        for v in volumes
        if v in wanted
    }


def folder(cluster: str, volume: str) -> str:
    """Return where a volume is below a mount point: there is no such folder without the disk."""
    return f"{cluster}/{volume}"


def devices(topology: Topology) -> dict[str, str]:
    """Return the directory of the machine that each volume stands for, gauges included."""
    wanted, name = paths(topology), topology.settings.cluster_name
    measured = (row for node in topology.nodes for row in gauges(topology, node).items())
    return {
        **{volume: f"{path}/{folder(name, volume)}" for volume, path in wanted.items()},
        **{gauge: wanted[volume] for gauge, volume in measured},
    }

"""Check that the WAL that the settings allow fits on the disk that holds it.

A change that asks for more than a disk has is refused. Values that are already in force only draw a
warning, so that such a cluster can still be started, repaired and upgraded.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence

from citadelle.apply.state.observed import Observed, Server
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count
from citadelle.clients import engine
from citadelle.clients.oneoff import disk_volumes
from citadelle.machines import disk_space
from citadelle.machines.disk_space import Space
from citadelle.model.cluster import Cluster
from citadelle.model.settings.tuning import WalLimits, wal_limits
from citadelle.model.topology import disk_layout
from citadelle.model.topology.inventory import Machine

# The last argument of docker/backup/pgbackrest-push before the segment is BACKUP_QUEUE_MB.
QUEUE = re.compile(r"pgbackrest-push \d+ (\d+) ")


def check(cluster: Cluster, observed: Observed) -> list[str]:
    """Return a French warning for each disk that is too small, or that could not be measured.

    Raises:
        CitadelleError: if the change is what makes a disk too small.
    """
    topology, silent = cluster.topology, observed.health.silent
    wanted = wal_limits(topology.settings, archived=bool(topology.backup))
    machines = dict.fromkeys(
        machine for machine in map(topology.machine, cluster.pg) if machine.name not in silent
    )
    warnings: list[str] = []
    refusals: list[str] = []
    by_machine = engine.each(machines, lambda machine: _disks(cluster, observed, machine))
    for disks, unmeasured in by_machine.values():
        warnings += unmeasured
        for space, nodes in disks:
            shortage = _shortage(cluster, observed, wanted, space, nodes)
            if not shortage:
                continue
            if any(_asks_for_more(cluster, observed, wanted, node) for node in nodes):
                refusals.append(shortage)
            else:
                warnings.append(shortage)
    if refusals:
        raise CitadelleError("\n".join([*refusals, "Rien n'a été touché."]))
    return warnings


def _disks(
    cluster: Cluster, observed: Observed, machine: Machine
) -> tuple[list[tuple[Space, list[str]]], list[str]]:
    """Return a machine's file systems that hold WAL, each with its nodes, and French warnings.

    A warning names the nodes whose disk could not be measured. A dedicated disk on which no node
    runs may be absent, and gets no warning: deploy/disk_checks.py reports it.
    """
    topology = cluster.topology
    places: dict[str, list[str]] = {}
    for node in cluster.pg:
        if topology.machine(node) == machine:
            places.setdefault(disk_layout.wal_disk(topology, node), []).append(node)
    disks = []
    unmeasured = []
    for place, nodes in places.items():
        try:
            space = disk_space.measure(machine, place or engine.system.storage(machine))
        except CitadelleError as error:
            if not place or any(node in observed.servers for node in nodes):
                unmeasured.append(
                    f"La place pour le WAL de {', '.join(nodes)} n'a pas pu être vérifiée : {error}"
                )
            continue
        if space.mounted or not place:
            disks.append((space, nodes))
    return disks, unmeasured


def _shortage(
    cluster: Cluster, observed: Observed, wanted: WalLimits, space: Space, nodes: Sequence[str]
) -> str:
    """Say, in French, what a disk lacks for the WAL of these nodes; "" if it has room."""
    needed, room = wanted.most_mb * len(nodes), space.size_mb
    # Only a running node tells how much of the used space is its WAL.
    if all(node in observed.servers and not _moves(cluster, observed, node) for node in nodes):
        room = space.free_mb + sum(observed.servers[node].wal_mb for node in nodes)
    if needed <= room:
        return ""
    name, kept = wanted.kept
    machine = cluster.topology.machine(nodes[0]).name
    return (
        f"Le WAL de {', '.join(nodes)} peut atteindre {count(needed)} Mio, et {space.mount_point} "
        f"({machine}) n'en offre que {count(room)} : PostgreSQL s'arrêterait, disque plein. Il "
        f"faut à chaque nœud max_wal_size ({count(wanted.max_wal_size)} Mio) plus {name} "
        f"({count(kept)} Mio). Baissez-les dans .env (« invoke tune »), ou agrandissez ce disque."
    )


def _moves(cluster: Cluster, observed: Observed, node: str) -> bool:
    """Tell whether a node's WAL goes to another disk, alone or with the data."""
    volumes = {f"wal-{node}"}
    if not disk_layout.wal(cluster.topology, node):
        volumes.add(f"data-{node}")
    return any(move.volume in volumes for move in observed.moves)


def _asks_for_more(cluster: Cluster, observed: Observed, wanted: WalLimits, node: str) -> bool:
    """Tell whether the plan moves a node's WAL, raises its limits, or creates the cluster."""
    if _moves(cluster, observed, node):
        return True
    if in_force := [*_in_force(wanted, observed.servers.values())]:
        return wanted.most_mb > max(in_force)
    # A trial with the default values and no dedicated disk may start on a small machine.
    topology = cluster.topology
    chosen = wanted.most_mb > WalLimits().most_mb or disk_layout.wal_disk(topology, node)
    return bool(chosen) and not observed.containers and not _has_data(cluster, observed)


def _in_force(wanted: WalLimits, servers: Iterable[Server]) -> Iterator[int]:
    """Yield the most WAL that each running node may now keep, in MiB."""
    for server in servers:
        raw = {name: setting.raw for name, setting in server.settings.items()}
        queue = QUEUE.search(raw["archive_command"])
        slot = int(raw["max_slot_wal_keep_size"])
        yield WalLimits(
            int(raw["max_wal_size"]),
            slot if slot >= 0 else wanted.max_slot_wal_keep_size,  # -1 means no limit
            int(raw["wal_keep_size"]),
            int(queue[1]) if queue else wanted.archive_queue,
        ).most_mb


def _has_data(cluster: Cluster, observed: Observed) -> bool:
    return bool(observed.health.silent) or any(
        f"data-{node}" in disk_volumes.store(cluster, cluster.topology.machine(node)).locations()
        for node in cluster.pg
    )

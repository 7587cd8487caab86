"""Find the repository and the monitoring nodes that are on another server than machines.yml says.

Nothing is moved here; citadelle/apply/nodes/node_moves.py does that.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass

from citadelle.clients import engine
from citadelle.clients.oneoff import disk_volumes
from citadelle.clients.oneoff.confined import owned
from citadelle.clients.oneoff.disk_volumes import DEPARTURE, MOUNT_POINT, SECONDS, Store
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import Machine, kind_of

# These volumes follow each kind of node. The last one arrives last, and stands for them all.
CARRIED = {"backup": ("archive", "copies", "backup"), "watch": ("silences", "data")}
# This prints the name of the furthest segment of a major version in an archive.
LAST_SEGMENT = f"""
import pathlib, sys
files = pathlib.Path("{MOUNT_POINT}").glob(f"*/{{sys.argv[1]}}-*/" + "[0-9A-F]" * 16 + "/*-*")
print(max((file.name[:24] for file in files), default=""))
"""


@dataclass(frozen=True)
class Misplaced:
    """A node that still has containers or volumes on a machine that it has left."""

    node: str
    machine: Machine
    # Whether the data there are the ones to go on with, rather than those of the new machine.
    carries_data: bool


def movable(topology: Topology) -> list[str]:
    """Return the nodes that can change servers."""
    return [node for node in topology.nodes if kind_of(node) in CARRIED]


def volumes(node: str) -> list[str]:
    """Return the volumes that follow a node."""
    return [f"{part}-{node}" for part in CARRIED[kind_of(node)]]


def is_leftover(topology: Topology, container: str) -> bool:
    """Tell whether a container belongs to a movable node, and is not on that node's machine."""
    node = topology.short(container).partition("-")[0]
    return node in movable(topology) and engine.where(container) != topology.machine(node)


def containers_on(cluster: Cluster, machine: Machine, node: str) -> list[str]:
    """Return a node's containers on a machine."""
    names = owned(cluster, "container", [machine])
    return [name for name in names if cluster.topology.short(name).partition("-")[0] == node]


def misplaced(cluster: Cluster, silent: Collection[str] = ()) -> tuple[Misplaced, ...]:
    """Return the pending moves between the machines that answer."""
    topology = cluster.topology
    if not topology.several:
        return ()
    machines = [machine for machine in topology.reachable if machine.name not in silent]
    held = engine.each(machines, lambda machine: disk_volumes.store(cluster, machine).locations())
    return tuple(
        found
        # The repository comes last, so that no other move can delay its start.
        for node in reversed(movable(topology))
        if topology.machine(node) in machines
        for found in _misplaced(cluster, node, held)
    )


def _misplaced(
    cluster: Cluster, node: str, held: Mapping[Machine, Collection[str]]
) -> Iterator[Misplaced]:
    home = cluster.topology.machine(node)
    if DEPARTURE + node in held[home]:  # its former data were being put aside
        yield Misplaced(node, home, carries_data=False)
    for machine, names in held.items():
        if machine != home and {*volumes(node), DEPARTURE + node}.intersection(names):
            yield Misplaced(node, machine, _is_in_service(cluster, node, machine))


def _is_in_service(cluster: Cluster, node: str, machine: Machine) -> bool:
    """Tell whether a node must go on with the data of this machine, rather than of its own."""
    there = disk_volumes.store(cluster, machine)
    home = disk_volumes.store(cluster, cluster.topology.machine(node))
    if not _has_data(there, node):
        return False
    if not _has_data(home, node):
        return True
    if node not in cluster.topology.backup:
        return False
    # The repository in service is the one that has the latest WAL, whatever the clocks say.
    return _last_segment(cluster, there, node) > _last_segment(cluster, home, node)


def is_mounted(store: Store, volume: str) -> bool:
    """Tell whether an existing volume can be read: its disk, if it has one, is there."""
    location = store.locations()[volume]
    return not location or volume in store.survey(location).folders


def _has_data(store: Store, node: str) -> bool:
    """Tell whether a machine has files of a node; any delivery creates its volumes, empty."""
    volume = volumes(node)[-1]
    held = store.locations()
    if DEPARTURE + node in held or volume not in held or not is_mounted(store, volume):
        return False
    reader = store.mounting(volume, read_only=True)
    return bool(reader.run("find", MOUNT_POINT, "-type", "f", "-print", "-quit"))


def _last_segment(cluster: Cluster, store: Store, node: str) -> str:
    reader = store.mounting(f"archive-{node}", read_only=True)
    return reader.run("python3", "-Ic", LAST_SEGMENT, cluster.settings.pg_major, seconds=SECONDS)


def left_behind(
    cluster: Cluster, recorded: Mapping[str, str], moves: Collection[Misplaced]
) -> dict[str, str]:
    """Return the nodes that would start empty, each with the server that it was last applied to.

    ``recorded`` holds the inputs of the last `up`, in which a node has its machine's address.
    """
    topology, found = cluster.topology, {}
    for node in topology.present(movable(topology)) if topology.several else ():
        home = topology.machine(node)
        words = recorded.get(node, "").split(", ")
        is_carried = any(move.node == node and move.carries_data for move in moves)
        if words == [""] or home.address in words or is_carried:
            continue
        if not _has_data(disk_volumes.store(cluster, home), node):
            former = (machine.name for machine in topology.machines if machine.address in words)
            found[node] = next(former, words[-1])
    return found

"""Find the repository and the monitoring nodes that are on another server than machines.yml says.

Nothing is moved here; citadelle/apply/nodes/node_moves.py does that.
"""

from __future__ import annotations

import json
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
# This prints the major version and the name of the furthest segment in an archive.
LAST_SEGMENT = f"""
import json, pathlib
files = pathlib.Path("{MOUNT_POINT}").glob("*/[0-9]*-[0-9]*/" + "[0-9A-F]" * 16 + "/*-*")
found = ((int(file.parts[-3].partition("-")[0]), file.name[:24]) for file in files)
print(json.dumps(max(found, default=())))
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
        for node in movable(topology)
        if topology.machine(node) in machines
        for found in _misplaced(cluster, node, held)
    )


def _misplaced(
    cluster: Cluster, node: str, held: Mapping[Machine, Collection[str]]
) -> Iterator[Misplaced]:
    home = cluster.topology.machine(node)
    own = volumes(node)
    for machine, names in held.items():
        if machine == home or {*own, DEPARTURE + node}.isdisjoint(names):
            continue
        if DEPARTURE + node in names or own[-1] not in names:
            carries_data = False
        elif DEPARTURE + node in held[home] or own[-1] not in held[home]:
            carries_data = True
        elif node in cluster.topology.backup:
            # The repository in service is the one that has the latest WAL, whatever the clocks say.
            there, here = (disk_volumes.store(cluster, one) for one in (machine, home))
            carries_data = _last_segment(there, node) > _last_segment(here, node)
        else:
            carries_data = False
        yield Misplaced(node, machine, carries_data)


def _last_segment(store: Store, node: str) -> list[int | str]:
    reader = store.mounting(f"archive-{node}", read_only=True)
    return list(json.loads(reader.run("python3", "-Ic", LAST_SEGMENT, seconds=SECONDS)))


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
        if words == [""] or home.address in words or any(move.node == node for move in moves):
            continue
        if volumes(node)[-1] not in disk_volumes.store(cluster, home).locations():
            former = (machine.name for machine in topology.machines if machine.address in words)
            found[node] = next(former, words[-1])
    return found

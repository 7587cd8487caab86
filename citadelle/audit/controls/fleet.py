"""Inspect the cluster's containers, through the engine and through /proc inside each of them."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from citadelle.audit.controls import inside
from citadelle.audit.controls.inside import ProcState
from citadelle.audit.controls.rights import expected_containers
from citadelle.audit.reads import cached
from citadelle.clients import engine
from citadelle.clients.confined import owned
from citadelle.clients.engine import security
from citadelle.clients.engine.security import Confinement
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import TOOLS


@cached
def inspected(cluster: Cluster) -> dict[str, Confinement]:
    """Return the engine's description of each container, by its name in the topology."""
    names = owned(cluster, "container")
    return by_name(cluster.topology, security.find(*names))


def by_name(topology: Topology, found: list[Confinement]) -> dict[str, Confinement]:
    """Index containers by name, and replace the container ID in their network mode by a name."""
    names = {item.container.id: topology.short(item.container.name) for item in found}
    modes = {f"container:{identifier}": f"container:{name}" for identifier, name in names.items()}
    return {
        names[item.container.id]: replace(
            item, network_mode=modes.get(item.network_mode, item.network_mode)
        )
        for item in found
    }


def is_operator_container(found: Confinement) -> bool:
    """Return whether this is an operator's tools container, or a restored side copy."""
    return found.container.service == TOOLS or "copy" in found.container.labels


@cached
def proc_states(cluster: Cluster) -> dict[str, ProcState]:
    """Return the processes, mounts and routes that /proc shows in each container."""
    names = [
        row.name for row in expected_containers(cluster.topology) if row.name in inspected(cluster)
    ]

    def read(name: str) -> ProcState:
        return inside.parse_proc(
            engine.execute(cluster.topology.container(name), "sh", "-c", inside.READ_PROC)
        )

    with ThreadPoolExecutor(len(names) or 1) as pool:
        return dict(zip(names, pool.map(read, names), strict=True))

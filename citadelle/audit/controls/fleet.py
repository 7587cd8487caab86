"""The cluster's containers as they are now: the engine's description, the kernel's inside."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from citadelle.audit.controls import inside
from citadelle.audit.controls.inside import Inside
from citadelle.audit.controls.rights import expected
from citadelle.audit.reads import once
from citadelle.clients import engine
from citadelle.clients.confined import owned
from citadelle.clients.engine import security
from citadelle.clients.engine.security import Confinement
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import TOOLS


@once
def inspected(cluster: Cluster) -> dict[str, Confinement]:
    """Return what the engine knows of each container of the cluster, by the topology's name."""
    names = owned(cluster, "container")
    return named(cluster.topology, security.find(*names))


def named(topology: Topology, found: list[Confinement]) -> dict[str, Confinement]:
    """Return the containers by name, and in their network mode the name for the identifier."""
    names = {item.container.id: topology.short(item.container.name) for item in found}
    modes = {f"container:{identifier}": f"container:{name}" for identifier, name in names.items()}
    return {
        names[item.container.id]: replace(
            item, network_mode=modes.get(item.network_mode, item.network_mode)
        )
        for item in found
    }


def operators(found: Confinement) -> bool:
    """Tell whether this is the container of an operator's command, or a copy that one restored."""
    return found.container.service == TOOLS or "copy" in found.container.labels


@once
def kernel(cluster: Cluster) -> dict[str, Inside]:
    """Return what the kernel says inside each running container."""
    names = [row.name for row in expected(cluster.topology) if row.name in inspected(cluster)]

    def read(name: str) -> Inside:
        return inside.parse(
            engine.execute(cluster.topology.container(name), "sh", "-c", inside.READ)
        )

    with ThreadPoolExecutor(len(names) or 1) as pool:
        return dict(zip(names, pool.map(read, names), strict=True))

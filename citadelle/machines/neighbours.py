"""Find the other Citadelle clusters of a server, and what they have reserved there.

Everything is read from the engine, because their folders may be on another workstation.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from citadelle.clients import engine
from citadelle.clients.engine import security
from citadelle.model.cluster import Cluster
from citadelle.model.topology import sizing
from citadelle.model.topology.inventory import NODE, Machine, kind_of


@dataclass(frozen=True)
class Neighbour:
    """Another cluster on one server. After `invoke down`, it has volumes and no ``services``."""

    name: str
    services: Sequence[security.Confinement]
    volumes: Sequence[engine.volumes.Volume]

    @property
    def nodes(self) -> dict[str, engine.Container]:
        """The main container of each node, running or not."""
        found = (one.container for one in self.services)
        return {one.service: one for one in found if NODE.fullmatch(one.service)}

    @property
    def running(self) -> list[str]:
        """The nodes that are running."""
        return [node for node, container in self.nodes.items() if container.running]

    def __str__(self) -> str:
        if not self.services:
            return (
                f"le cluster « {self.name} » y a des volumes et aucun conteneur : ses ports, son "
                "SUBNET et sa mémoire sont inconnus, lisez-les dans son .env"
            )
        nodes = ", ".join(n if n in self.running else f"{n} arrêté" for n in self.nodes)
        return f"le cluster « {self.name} » y est aussi ({nodes or 'aucun nœud'})"


def find(cluster: Cluster, machine: Machine) -> list[Neighbour]:
    """Return a machine's other clusters by name; CitadelleError if its engine does not answer."""
    volumes = engine.volumes.find(machine)
    found = []
    # Each container of a cluster reads its files from a volume, so the volumes name them all.
    for name in sorted({one.labels.get("cluster", "") for one in volumes} - {"", cluster.name}):
        containers = engine.containers.find(*engine.names("container", [machine], cluster=name))
        services = security.find(*(one.name for one in containers if one.lasting))
        own = [one for one in volumes if one.labels.get("cluster") == name]
        found.append(Neighbour(name, services, own))
    return found


def reserved(neighbours: Sequence[Neighbour]) -> sizing.Reserved:
    """Return what these clusters take of their machine. A stopped node counts: it will be back."""
    kinds = [kind_of(node) for one in neighbours for node in one.nodes]
    limits = [
        service.memory >> 20
        for one in neighbours
        for service in one.services
        if kind_of(service.container.service) == "pg"
    ]
    stored = [
        volume
        for one in neighbours
        for volume in one.volumes
        if volume.name.startswith((f"{one.name}_data-pg", f"{one.name}_backup-"))
        and not volume.labels.get("disk")
    ]
    beside = sum(sizing.BESIDE_MB[kind] for kind in kinds)
    return sizing.Reserved(sum(limits) + beside, len(limits), len(stored))

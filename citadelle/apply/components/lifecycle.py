"""Start and stop a cluster's containers, in the order that they need."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.patroni import Patroni
from citadelle.deploy import compose, containers
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology

# PostgreSQL's shutdown checkpoint has a minute (stop_grace_period in docker/compose.yaml).
STOP_SECONDS = 60


def running(cluster: Cluster) -> set[str]:
    """Return the running containers of the nodes that are present."""
    found = containers.observe(cluster)[0]
    return {name for name in cluster.topology.present(found) if found[name].running}


def stop_postgres(cluster: Cluster) -> None:
    """Stop every PostgreSQL node, the primary last, so that no failover happens."""
    leader = Patroni(cluster).leader()
    replicas = [node for node in cluster.topology.present(cluster.pg) if node != leader]
    for nodes in (replicas, [leader]):
        compose.project(cluster).stop(*(cluster.topology.service(node) for node in nodes if node))


def require_known(topology: Topology, node: str) -> None:
    """Raise CitadelleError for a node that machines.yml does not have."""
    if node not in topology.nodes:
        known = ", ".join(topology.nodes)
        raise CitadelleError(f"Nœud inconnu : {node} (connus : {known}).")


def start(cluster: Cluster, *services: str, spare: Collection[str] = ()) -> None:
    """Start these containers and their dependencies as .env describes them, except ``spare``."""
    if spare:
        start_only(cluster, [name for name in services if name not in spare])
    else:
        compose.up(cluster, *services, orphans=False)
    cut = containers.disconnected(cluster.topology, containers.observe(cluster)[0])
    if names := [name for name in cluster.topology.present(cut) if name in services]:
        engine.containers.restart(*map(cluster.topology.container, names))


def start_only(cluster: Cluster, names: Sequence[str]) -> None:
    """Create or update these containers and start them, without their dependencies."""
    if names:
        compose.up(cluster, *names, alone=True)


def stop_in_order(cluster: Cluster, names: Sequence[str], grace: int = 0) -> None:
    """Stop these containers: the main ones, then the sidecars, then the pause containers.

    Each is killed after ``grace`` seconds; by default, after the grace period of its definition.
    """
    topology = cluster.topology
    first, last = {*names} & {*topology.nodes}, {*names} & {*topology.pause_containers}
    for group in filter(None, (first, {*names} - first - last, last)):
        engine.containers.stop(*map(topology.container, group), grace=grace)

"""Restart one node as it is, whatever the state of the others."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.apply.components import lifecycle, readiness
from citadelle.base.waiting import wait_progressing
from citadelle.clients import engine
from citadelle.model.cluster import Cluster
from citadelle.model.finding import joined
from citadelle.model.topology.inventory import TITLES, kind_of
from citadelle.observe import absence, operations, status
from citadelle.observe.snapshot import Status


def prepare(cluster: Cluster, node: str) -> Status:
    """Return the state before a node's restart; raise CitadelleError if it must not restart."""
    lifecycle.require_known(cluster.topology, node)
    operations.check(cluster, operations.Step.RESTART_NODE, node)
    absence.require_present(cluster.topology, node)
    return status.health(cluster)


def outage(seen: Status, node: str) -> str:
    """Say, in French, why the service would stop while a node restarts, if it would."""
    topology, kind = seen.topology, kind_of(node)
    if kind == "etcd":
        voters = [one.name for one in seen.etcd if one.healthy and not one.learner]
        if node in voters and 2 * (len(voters) - 1) <= len(topology.etcd):
            return f"Sans {node}, etcd perd son quorum : les écritures s'arrêtent s'il tarde."
    if node == seen.leader and not any(map(seen.promotable_without_loss, seen.members)):
        return f"Aucun réplica ne peut remplacer {node} : le service s'arrête jusqu'à son retour."
    streaming = [one.name for one in seen.members if one.is_streaming]
    if streaming == [node] and topology.settings.synchronous_strict == "oui":
        return f"{node} est le dernier réplica : les commits attendent son retour."
    serving = [one for one in topology.of(kind) if seen.containers[one] == "healthy"]
    if kind in ("haproxy", "pgbouncer") and serving == [node]:
        return f"{node} est le dernier {TITLES[kind]} : le service s'arrête jusqu'à son retour."
    return ""


def run(cluster: Cluster, node: str, before: Status) -> None:
    """Restart a node's containers but its pause container; wait for all that worked ``before``."""
    topology = cluster.topology
    names = [name for name in topology.services(node) if name not in topology.pause_containers]
    engine.containers.restart(*map(topology.container, names), grace=lifecycle.STOP_SECONDS)
    cluster = absence.including(cluster, node)
    failing = {*_failing(before)} - {*topology.services(node)}
    # The restart of a PostgreSQL node or of an etcd member may be meant to cure the whole cluster.
    may_cure = kind_of(node) in ("pg", "etcd")
    earlier = [] if may_cure else before.obstacles(without={*failing, node})
    known = {one.key for one in earlier}

    def missing() -> str | None:
        found = status.health(cluster).obstacles(without=failing)
        return joined(one for one in found if one.key not in known) or None

    advice = "Voir « invoke status » et « invoke logs »."
    wait_progressing(missing, set, f"{node} en service", readiness.HEALTH_SECONDS, advice)


def _failing(seen: Status) -> Iterator[str]:
    """Yield the containers and the nodes that do not work."""
    yield from (name for name, state in seen.containers.items() if state != "healthy")
    working = {one.name for one in seen.members if one.is_streaming} | {seen.leader}
    if seen.leader:
        yield from (node for node in seen.topology.pg if node not in working)

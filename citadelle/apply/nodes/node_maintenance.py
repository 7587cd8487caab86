"""Stop one node for its machine's maintenance and start it again, while the others serve."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from citadelle.apply.components import etcd_member, lifecycle, readiness
from citadelle.apply.nodes import node_restart
from citadelle.apply.nodes.node_restart import BACK_SECONDS, OperationContext
from citadelle.apply.plan import maintenance_plan
from citadelle.apply.plan.actions import Action, Kind
from citadelle.apply.switchover import pause, switchover
from citadelle.apply.switchover.drain import DrainOptions
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, haproxy, pgbouncer
from citadelle.clients.etcd import Etcd
from citadelle.clients.patroni import Patroni, PatroniRole
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.observe import alerts, node_progress
from citadelle.observe.operations import maintenance_state
from citadelle.observe.operations.maintenance_state import Maintenance, nodes_of
from citadelle.shared.markers import SYNC

KINDS = (Kind.SYNCHRONOUS, Kind.STOP, Kind.RESUME)
# How long a disk may take to be mounted: it may wait for the network or for its encryption key.
DISK_SECONDS = 600
ADVICE = "Voir « invoke status »."


def act(operation: OperationContext, action: Action) -> None:
    """Carry out an action of one of `KINDS`."""
    if action.kind is Kind.STOP:
        _stop(operation, action)
    elif action.kind is Kind.RESUME:
        with operation.steps.step(f"{action.target} : démarrage"):
            _start(operation.cluster, action)
    else:
        with operation.steps.step(f"{action.target} peut devenir synchrone"):
            allow_synchronous(operation.cluster, action.target, allowed=True)


def allow_synchronous(cluster: Cluster, node: str, *, allowed: bool) -> None:
    """Allow or forbid a remote standby to be synchronous, and wait until Patroni shows it."""
    command = ["touch", SYNC] if allowed else ["rm", "-f", SYNC]
    engine.execute(cluster.topology.container(node), *command)
    patroni = Patroni(cluster)

    def missing() -> str | None:
        rows = {row["name"]: row for row in patroni.member_rows(node)}
        if node not in rows:
            return "pas de réponse"
        rank = rows[node].get("tags", {}).get("sync_priority")
        role = rows[node]["role"]
        if allowed:  # the primary hands over to a synchronous standby only
            ready = rank and any(row["role"] == PatroniRole.SYNC_STANDBY for row in rows.values())
            return None if ready else "pas encore candidat"
        return "encore candidat" if rank or role == PatroniRole.SYNC_STANDBY else None

    wait_until(missing, f"{node}, réplica synchrone", BACK_SECONDS, ADVICE)


def _stop(operation: OperationContext, action: Action) -> None:
    cluster, node = operation.cluster, action.target
    if node in action.containers:
        if node in cluster.pg:
            node_restart.retire_replica(operation, node)
        elif node in cluster.pgbouncer and pgbouncer.listens(cluster.topology, node):
            node_restart.restart(operation, action)
        elif node in cluster.haproxy:
            _stop_balancer(operation, node)
        elif node in cluster.etcd and Etcd(cluster).member(node).leader:
            etcd_member.transfer_leadership(
                cluster, min({*cluster.etcd} - {node}, key=cluster.topology.is_remote)
            )
    with operation.steps.step(f"{node} : arrêt"):
        lifecycle.stop_in_order(cluster, action.containers)
    if node.endswith("-vip"):
        readiness.wait_vip(cluster, operation.steps)


def _stop_balancer(operation: OperationContext, node: str) -> None:
    """Stop a load balancer during a pause, if a pooler of another machine goes through it."""
    topology = operation.cluster.topology
    left = maintenance_plan.without(topology, nodes_of(topology, topology.machine(node).name))

    def uses(pooler: str) -> bool:
        near = [
            n for n in topology.haproxy if topology.datacenter(n) == topology.datacenter(pooler)
        ]
        return len(near) != 1 or node in near

    if any(map(uses, left.pgbouncer)):
        wait = DrainOptions(operation.drain_timeout, sessions=True)
        with pause.paused(
            replace(operation.cluster, topology=left), operation.steps, wait=wait
        ) as held:
            lifecycle.stop_in_order(operation.cluster, [node])
        operation.note(held)


def _start(cluster: Cluster, action: Action) -> None:
    """Start a node's containers, the pause container first, and wait until the node serves."""
    topology, node, patroni = cluster.topology, action.target, Patroni(cluster)
    wait_until(lambda: _try_start(cluster, action.containers), node, DISK_SECONDS, poll=3)
    if node in cluster.pg:

        def missing() -> str | None:
            own = [m for m in patroni.members() if m.name == node]
            ready = any(m.is_streaming or m.is_leader for m in own)
            return None if ready else "ne réplique pas"

        node_progress.wait(cluster, missing, node, BACK_SECONDS, ADVICE)
    wait_until(lambda: _unhealthy(cluster, action.containers), node, BACK_SECONDS, ADVICE)
    if node in cluster.haproxy:
        alone = maintenance_plan.without(topology, [n for n in cluster.haproxy if n != node])
        routing = haproxy.Routing(replace(cluster, topology=alone))
        wait_until(
            lambda: haproxy.routing_problem(routing.routes(), patroni.leader() or ""),
            node,
            BACK_SECONDS,
        )


def _try_start(cluster: Cluster, names: Iterable[str]) -> str | None:
    try:
        engine.containers.start(*map(cluster.topology.container, names))
    except engine.UnmountedDiskError as error:
        return str(error)
    return None


def _unhealthy(cluster: Cluster, names: Iterable[str]) -> str | None:
    seen = containers.health(cluster)
    return ", ".join(name for name in names if seen[name] != "healthy") or None


def end_substitution(operation: OperationContext) -> None:
    """Give the synchronous place back to the usual standbys."""
    cluster = operation.cluster
    with operation.steps.step("Réplication synchrone habituelle"):
        switchover.await_preferred(cluster, Patroni(cluster).require_leader())
        for node in cluster.pg:
            if not cluster.topology.sync_priority(node):
                allow_synchronous(cluster, node, allowed=False)


def end_if_replaced(operation: OperationContext, state: Maintenance | None) -> None:
    """End the maintenance of a machine that has left machines.yml, once all nodes are present."""
    cluster = operation.cluster
    declared = {machine.name for machine in cluster.topology.machines}
    if state is None or state.machine in declared or cluster.topology.absence.names:
        return
    end_substitution(operation)
    with operation.steps.step(f"Fin de la maintenance de {state.machine}, qui est remplacé"):
        alerts.silence_machine(cluster, state.machine, 0)
        maintenance_state.write(cluster, None)

"""Run the actions of a plan in order, and dispatch each one to the code for its kind."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from citadelle.apply.components import (
    dynamic_config,
    lifecycle,
    readiness,
    reload,
    teardown,
    withdrawn_sessions,
)
from citadelle.apply.degraded import withdrawn_access
from citadelle.apply.nodes import node_maintenance, node_restart
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import planner, rollout
from citadelle.apply.plan.actions import Action, Kind
from citadelle.apply.state import access_rules
from citadelle.apply.switchover import switchover
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, postgres
from citadelle.clients.patroni import Patroni
from citadelle.databases import accounts, collations
from citadelle.databases.declared import RefusedError
from citadelle.deploy import delivery, reloadable
from citadelle.model.cluster import Cluster
from citadelle.observe import etcd_checks, probe

# How long to wait for the cluster to be healthy before a node is restarted.
HEALTH_SECONDS = 30
RESTARTS = (Kind.RESTART, Kind.REPLACE, Kind.SWITCHOVER, Kind.RESTART_PRIMARY)


def perform(
    operation: OperationContext,
    actions: Sequence[Action],
    deliver: Callable[[Collection[str]], None],
) -> None:
    """Run the actions until one fails; if it is a restart, name the nodes that were not touched."""
    watch = {*operation.cluster.topology.watch}
    deliveries = {action.target for action in actions if action.kind is Kind.DELIVER}
    rest = [action for action in actions if action.kind not in (Kind.BUILD, Kind.DELIVER)]
    # Prometheus gets the new expiry dates last; otherwise a failed renewal would raise no alert.
    for last in (False, True):
        deliver(deliveries & watch if last else deliveries - watch)
        batches = planner.batches([one for one in rest if (one.target in watch) is last])
        for done, batch in enumerate(batches):
            try:
                act(operation, batch)
            except CitadelleError as error:
                if batch[0].kind not in RESTARTS:
                    raise
                left = [one for after in batches[done + 1 :] for one in after]
                raise CitadelleError(
                    f"{batch[0].target} : {error}\nArrêt ici ; nœuds pas touchés : "
                    f"{planner.targets(left) or 'aucun'}. « invoke up » reprend.\n"
                    f"{probe.what_clients_get(operation.cluster)}"
                ) from None


def deliver_files(
    operation: OperationContext,
    image: str,
    only: Callable[[str], bool] | None,
    names: Collection[str],
) -> None:
    """Deliver the files of these containers; ``only`` selects some of the paths."""
    if consumers := [
        consumer for consumer in operation.cluster.topology.consumers if consumer.name in names
    ]:
        with operation.steps.step("Livraison des fichiers"):
            delivery.deliver(operation.cluster, image, consumers, only)


def act(operation: OperationContext, batch: Sequence[Action]) -> None:
    """Carry out one action, or one batch of actions that run together."""
    cluster, action = operation.cluster, batch[0]
    if action.kind in RESTARTS:
        _restart(operation, action)
        return
    if action.kind in node_maintenance.KINDS:
        node_maintenance.act(operation, action)
        return
    if action.kind is Kind.REINDEX:
        collations.ensure(collations.on_primary(cluster), operation.steps)
        return
    title = f"{planner.TITLES[action.kind]} : {planner.targets(batch)}"
    with operation.steps.step(title) as report, postgres.many_queries(cluster.topology):
        if action.kind is Kind.RELOAD:
            reload.run(cluster, batch)
            if any(reloadable.PARAMETERS in reloaded.files for reloaded in batch):
                reload.reconnect(cluster)
            rules = set(access_rules.FILES.values())
            if any(rules.intersection(reloaded.files) for reloaded in batch):
                withdrawn_sessions.end(cluster.topology, Patroni(cluster).require_leader())
        elif action.kind is Kind.SQL:
            _apply_sql(cluster, report)
            if action.changes:
                reload.reconnect(cluster)
        elif action.kind is Kind.CONFIGURE:
            dynamic_config.ensure_dynamic_configuration(cluster)
            reload.wait_dynamic_configuration(cluster)
            reload.reconnect(cluster)
        elif action.kind is Kind.REMOVE:
            teardown.release_vip([cluster.topology.container(action.target)])
            engine.containers.remove(cluster.topology.container(action.target))
        else:
            lifecycle.start_only(cluster, action.containers)


def _apply_sql(cluster: Cluster, report: Callable[[str], None]) -> None:
    """Apply the accounts and databases, then end the sessions that have lost their access."""
    dynamic_config.leave_strict_if_chosen(cluster)
    readiness.wait_commits(cluster, report)
    leader = Patroni(cluster).require_leader()
    try:
        with withdrawn_access.changing_accounts(cluster, leader):
            accounts.ensure(cluster.topology, leader, report)
    except RefusedError:  # the other declarations are in force
        withdrawn_sessions.end(cluster.topology, leader)
        raise
    withdrawn_sessions.end(cluster.topology, leader)


def _restart(operation: OperationContext, action: Action) -> None:
    """Restart one node of a healthy cluster, and wait until it is healthy again."""
    cluster, node = operation.cluster, action.target
    readiness.wait_healthy(cluster, HEALTH_SECONDS)
    serves = rollout.serving(cluster.topology, node) & {*action.containers}
    # A failover may have made it the primary since the plan.
    leads = node in cluster.pg and Patroni(cluster).leader() == node
    if action.kind is Kind.RESTART_PRIMARY:
        node_restart.restart_primary(operation, node)
    elif leads and action.outage and not rollout.successors(cluster.topology, node):
        node_restart.replace_primary(operation, action)
        operation.wait_back(f"{node} de retour")
        return
    elif leads and (serves or action.kind is Kind.SWITCHOVER):
        switchover.await_preferred(cluster, node)
        outcome = switchover.run(
            cluster,
            operation.steps,
            drain_timeout=operation.drain_timeout,
            discard_unlogged=operation.discard_unlogged,
        )
        operation.notes += [outcome.problem] if outcome.problem else []
        operation.wait_back(f"{node} devenu réplica")
    if action.kind in (Kind.RESTART, Kind.REPLACE):
        node_restart.restart(operation, action)
    if action.kind is not Kind.SWITCHOVER:
        healthy = "" if cluster.topology.absence.names else ", cluster sain"
        operation.wait_back(f"{node} de retour{healthy}")
    if node in cluster.etcd:
        operation.notes += etcd_checks.warnings(cluster, [node])

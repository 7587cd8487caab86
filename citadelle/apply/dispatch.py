"""Run the actions of a plan in order, and dispatch each one to the code for its kind."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from citadelle.apply import bootstrap, readiness, reload, teardown
from citadelle.apply.maintenance import node_maintenance
from citadelle.apply.nodes import node_restart
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import planner, rollout
from citadelle.apply.plan.actions import Action, Kind
from citadelle.apply.switchover import switchover
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.patroni import Patroni
from citadelle.databases import accounts
from citadelle.deploy import delivery

# How long to wait for the cluster to be healthy before a node is restarted.
HEALTH_SECONDS = 30
RESTARTS = (Kind.RESTART, Kind.REPLACE, Kind.SWITCHOVER, Kind.RESTART_PRIMARY)


def perform(
    roll: OperationContext, actions: Sequence[Action], deliver: Callable[[Collection[str]], None]
) -> None:
    """Run the actions until one fails; if it is a restart, name the nodes that were not touched."""
    watch = {*roll.cluster.topology.watch}
    deliveries = {action.target for action in actions if action.kind is Kind.DELIVER}
    rest = [action for action in actions if action.kind not in (Kind.BUILD, Kind.DELIVER)]
    # Prometheus gets the new expiry dates last; otherwise a failed renewal would raise no alert.
    for last in (False, True):
        deliver(deliveries & watch if last else deliveries - watch)
        batches = planner.batches([one for one in rest if (one.target in watch) is last])
        for done, batch in enumerate(batches):
            try:
                act(roll, batch)
            except CitadelleError as error:
                if batch[0].kind not in RESTARTS:
                    raise
                left = [one for after in batches[done + 1 :] for one in after]
                raise CitadelleError(
                    f"{batch[0].target} : {error}\nArrêt ici ; nœuds pas touchés : "
                    f"{planner.targets(left) or 'aucun'}. « invoke up » reprend."
                ) from None


def deliver_files(
    roll: OperationContext, image: str, only: Callable[[str], bool] | None, names: Collection[str]
) -> None:
    """Deliver the files of these containers; ``only`` selects some of the paths."""
    if readers := [reader for reader in roll.cluster.topology.consumers if reader.name in names]:
        with roll.steps.step("Livraison des fichiers"):
            delivery.deliver(roll.cluster, image, readers, only)


def act(roll: OperationContext, batch: Sequence[Action]) -> None:
    """Carry out one action, or one batch of actions that run together."""
    cluster, action = roll.cluster, batch[0]
    if action.kind in (*RESTARTS, *node_maintenance.KINDS):
        (_restart if action.kind in RESTARTS else node_maintenance.act)(roll, action)
        return
    with roll.steps.step(f"{planner.TITLES[action.kind]} : {planner.targets(batch)}") as tell:
        if action.kind is Kind.RELOAD:
            reload.run(cluster, batch)
        elif action.kind is Kind.SQL:
            accounts.ensure(cluster.topology, Patroni(cluster).require_leader(), tell)
            if action.changes:
                reload.reconnect(cluster)
        elif action.kind is Kind.CONFIGURE:
            bootstrap.share_configuration(cluster)
            reload.wait_shared(cluster)
        elif action.kind is Kind.REMOVE:
            teardown.release_address([cluster.topology.container(action.target)])
            engine.containers.remove(cluster.topology.container(action.target))
        else:
            bootstrap.start_alone(cluster, action.containers)


def _restart(roll: OperationContext, action: Action) -> None:
    """Restart one node of a healthy cluster, and wait until it is healthy again."""
    cluster, node = roll.cluster, action.target
    readiness.wait_healthy(cluster, HEALTH_SECONDS)
    serves = rollout.serving(cluster.topology, node) & {*action.containers}
    if action.kind is Kind.RESTART_PRIMARY:
        node_restart.primary(roll, node)
    # A failover may have made it the primary since the plan.
    elif (serves or action.kind is Kind.SWITCHOVER) and Patroni(cluster).leader() == node:
        switchover.await_preferred(cluster, node)
        outcome = switchover.run(cluster, roll.steps, patience=roll.patience)
        roll.notes += [outcome.problem] if outcome.problem else []
        roll.wait_back(f"{node} devenu réplica")
    if action.kind in (Kind.RESTART, Kind.REPLACE):
        node_restart.restart(roll, action)
    if action.kind is not Kind.SWITCHOVER:
        roll.wait_back(f"{node} de retour, cluster sain")

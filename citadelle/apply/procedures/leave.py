"""Remove a node and its data from a running cluster; the other nodes serve, and keep its logs."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from functools import partial

from citadelle import pki
from citadelle.apply import executor
from citadelle.apply.components import etcd_member, lifecycle
from citadelle.apply.nodes import removed_logs
from citadelle.apply.nodes.join import with_nodes, without
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan.rollout import Scope
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, postgres
from citadelle.clients.oneoff import disk_volumes, prune_guard
from citadelle.clients.oneoff.confined import owned
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers, delivery, disk_checks
from citadelle.machines import preflight
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import NODE, Machine, Node, kind_of
from citadelle.observe import operations
from citadelle.observe.operations import upgrade_state

# Patroni forgets a removed member when its lease expires.
FORGOTTEN_SECONDS = 60
SPOOL = "spool-"
# The replicas and the logical replication slots that a node feeds.
FOLLOWERS = """
SELECT application_name FROM pg_stat_replication
UNION ALL SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical';
"""


def remove(
    cluster: Cluster, node: str, confirm: Callable[[], None], *, discard_unlogged: bool = False
) -> Steps:
    """Remove a node that machines.yml no longer lists, provided that nothing depends on it.

    Raises:
        CitadelleError: before anything is touched, with each reason to keep the node.
    """
    operations.check(cluster, operations.Step.REMOVE_NODE, node)
    steps = Steps()
    operation = OperationContext(cluster, steps, discard_unlogged=discard_unlogged)
    whole = _with_node(cluster, node)
    if kind_of(node) == "etcd":
        etcd_member.ensure_listed_leader(cluster)
    # Certificates name the HAProxy nodes and their machines, and a log keeper may change nodes.
    pki.fingerprint(cluster.home)  # fails without an authority, rather than creating one
    pki.ensure(cluster)
    with steps.step(f"Rien ne dépend de {node}"):
        plan = executor.prepare(cluster, strays=True)
        executor.require_rolling(plan)
        if reasons := list(_reasons(whole, node)):
            raise CitadelleError("\n".join(f"{node} {reason}" for reason in reasons))
        executor.check_unlogged(operation, plan)
        # During a move, the logs are under other names.
        disk_checks.refuse_unfinished(whole, [node], wal=False)
        removed_logs.check(cluster, node)
    confirm()
    apply_changes = partial(executor.run, operation, Scope(balancers_first=True), strays=True)
    if kind_of(node) == "etcd":
        # Leave the quorum first: a member that restarts could hand the leadership to this one.
        with steps.step(f"{node} : sortie du quorum"):
            etcd_member.leave(cluster, node)
    else:
        apply_changes()
    with steps.step(f"{node} : arrêt, journaux conservés, données supprimées") as report:
        _delete(whole, node, report)
    if kind_of(node) == "pg":
        with steps.step(f"{node} oublié de Patroni"):
            wait_until(lambda: _listed(cluster, node), f"{node} oublié", FORGOTTEN_SECONDS)
    # When two etcd members leave in turn, the other nodes are updated once, after the last.
    if kind_of(node) == "etcd" and not preflight.undeclared_nodes(cluster):
        apply_changes()
    _delete_spools(whole, cluster)
    return steps


def _reasons(whole: Cluster, node: str) -> Iterator[str]:
    """Yield, in French, the reasons not to remove a node."""
    names = whole.topology.services(node)
    there = containers.inspected(whole).keys()
    if (
        not there & {*names}
        and node not in preflight.nodes_with_data(whole)
        and not any(removed_logs.volumes(whole, node))
        and not _counted(whole, node)
    ):
        yield "n'a ni conteneur ni données : rien à retirer"
        return
    change = upgrade_state.load(whole.home)
    if change and change.kept == node:
        yield f"garde les données de PostgreSQL {change.before} : « invoke upgrade --keep » d'abord"
    elif kind_of(node) == "pg" and containers.health(whole)[node] in containers.RUNNING:
        yield from _dependents(whole, node)


def _counted(whole: Cluster, node: str) -> bool:
    """Tell whether etcd still counts a member, though its machine may be gone."""
    if kind_of(node) != "etcd":
        return False
    client = etcd_member.root_client(whole, [member for member in whole.etcd if member != node])
    return etcd_member.peer_url(whole.topology, node) in etcd_member.urls(client)


def _dependents(whole: Cluster, node: str) -> Iterator[str]:
    """Yield what depends on a PostgreSQL node.

    The validation of machines.yml has already shown that another node can be synchronous.
    """
    if Patroni(whole).leader() == node:
        yield "est le primaire : « invoke switchover » d'abord"
    elif followers := postgres.run_sql(whole.topology, node, FOLLOWERS).split():
        yield f"alimente {', '.join(followers)}"


def _delete(whole: Cluster, node: str, report: Callable[[str], None]) -> None:
    """Stop a node cleanly, its pause container last, then remove its containers and volumes.

    This includes the sidecars that other nodes only had because of it.
    """
    present, left = containers.inspected(whole).keys(), without(whole, [node]).topology
    for name in reversed(whole.topology.container_names):
        if name in present and name not in left.container_names:
            container = whole.topology.container(name)
            # A pause container has nothing to save, and ignores SIGTERM.
            if name not in whole.topology.pause_containers:
                engine.containers.stop(container, grace=lifecycle.STOP_SECONDS)
            engine.containers.remove(container)
    removed_logs.hand_over(without(whole, [node]), node, report)
    kept = delivery.volumes(left)
    gone = {v for v in delivery.volumes(whole.topology) if v not in kept}
    for machine in whole.topology.machines:
        # Include the volumes on the node's dedicated disks, and the copies that moves left behind.
        own = {v for v in disk_volumes.store(whole, machine).locations() if v.endswith(f"-{node}")}
        # The log keeper may still have a spool mounted.
        disk_volumes.delete(whole, machine, {v for v in gone | own if not v.startswith(SPOOL)})


def _delete_spools(whole: Cluster, left: Cluster) -> None:
    """Delete the spools of the nodes that have left, once no log keeper has them mounted."""
    kept = delivery.volumes(left.topology)
    for machine in whole.topology.machines:
        store = disk_volumes.store(whole, machine)
        old = [v for v in store.locations() if v.startswith(SPOOL) and v not in kept]
        # The container that guards against a prune references them too.
        prune_guard.protect(whole, machine, but=[*map(store.name, old)])
        if unused := [v for v in old if not store.users(v)]:
            disk_volumes.delete(whole, machine, unused)


def _listed(cluster: Cluster, node: str) -> str | None:
    return "encore connu" if node in [m.name for m in Patroni(cluster).members()] else None


def _with_node(cluster: Cluster, name: str) -> Cluster:
    """Return the cluster as if machines.yml still listed this node, on its present machine."""
    inventory = cluster.topology.inventory
    if not NODE.fullmatch(name):
        raise CitadelleError(f"« {name} » n'est pas un nom de nœud (pg4, haproxy3…).")
    if name in cluster.topology.nodes:
        line = inventory.node(name).line
        raise CitadelleError(
            f"{name} est décrit : retirez d'abord la ligne {line} de machines.yml."
        )
    machine = _machine_of(cluster, name) if cluster.topology.several else inventory.machines[0]
    gone = Node(name, 0, machine.name, inventory.datacenters[0], "")
    return with_nodes(cluster, (*inventory.nodes, gone))


def _machine_of(cluster: Cluster, node: str) -> Machine:
    """Return the machine that has a node's containers or volumes, the first if none has."""
    things = (thing for kind in ("container", "volume") for thing in owned(cluster, kind))
    left = (engine.where(thing) for thing in things if re.search(rf"[-_]{node}\b", thing))
    return next(left, cluster.topology.machines[0])

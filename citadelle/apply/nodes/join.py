"""Add nodes to a running cluster, while the existing nodes keep serving.

The next plan handles what a new node changes for the existing ones: pg_hba.conf and the pods'
packet filters are reloaded, and the load balancers are replaced one after another.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence

from citadelle.apply.components import etcd_member, installation, lifecycle, readiness, reload
from citadelle.apply.nodes import admission, election
from citadelle.apply.record import recording
from citadelle.backup import backups
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console
from citadelle.clients import engine
from citadelle.deploy import compose, containers
from citadelle.machines import preflight
from citadelle.model.cluster import Cluster
from citadelle.model.finding import Code
from citadelle.model.topology.inventory import KINDS, Node, kind_of
from citadelle.model.topology.roles import Role
from citadelle.observe import operations, status
from citadelle.observe.operations import dr_state


def joining_nodes(cluster: Cluster) -> tuple[str, ...]:
    """Return the nodes that have no container yet, if they can join without stopping the others.

    Otherwise return nothing: `startup.start` then starts everything.
    """
    topology, words = cluster.topology, containers.health(cluster)
    nodes = topology.present(topology.nodes)
    new = tuple(node for node in nodes if words[topology.services(node)[0]] == "absent")
    # A first backup1 or watch1 adds backup agents or metrics exporters to the existing nodes.
    beside = any(
        words[c.name] == "absent" and c.node not in new
        for c in topology.containers
        if c.role in (Role.AGENT, Role.METRICS) and topology.is_present(c.name)
    )
    if not new or new == nodes or beside:
        return ()
    # A machine that died may have taken the only synchronous replica with it.
    cured = [Code.NO_STANDBY] if topology.several and {*new} & {*cluster.pg} else []
    try:
        # Patroni lists the node of a replaced machine until its lease expires.
        seen = status.health(without(cluster, new)).require(cured, complete=False, without=new)
        if seen.leader in new:
            # Its lease outlives it, so the cluster looks healthy for a few seconds.
            raise CitadelleError(f"{seen.leader}, le primaire, vient de disparaître.")
    except CitadelleError as error:
        preflight.refuse_new_members(cluster, f"\n{error}")
        return ()
    return new


def add(cluster: Cluster, new: Sequence[str], steps: Steps) -> None:
    """Start the new nodes, without an error for pooled clients.

    Raises:
        CitadelleError: naming what did not start; what has started keeps running.
    """
    if replaced := _replaces_lost(cluster, new):
        console.print(
            f"{replaced} est réinstallé sur d'autres machines. Lancez ensuite "
            "« invoke switchover »."
        )
        # Forget the takeover now, so that an interrupted run resumes like any other start.
        dr_state.forget(cluster.home)
    else:
        operations.check(cluster, operations.Step.ADD_NODE)
    preflight.refuse_undeclared_nodes(cluster)
    before = without(cluster, new)
    installation.install(cluster, steps)
    recording.record(cluster)
    # Without its PostgreSQL, a machine would have a log keeper that the whole cluster does not.
    missing = status.health(before).new_containers
    lifecycle.start_only(cluster, [n for n in missing if n in cluster.topology.container_names])
    by_kind = {kind: [node for node in new if kind_of(node) == kind] for kind in KINDS}
    for node in by_kind["etcd"]:
        with steps.step(f"{node} : entrée dans le quorum"):
            own = cluster.topology.services(node)
            compose.up(cluster, *own, alone=True, start=False)
            try:
                etcd_member.replace(cluster, node, etcd_member.root_client(cluster, before.etcd))
            except BaseException:
                # A node with a container no longer counts as joining: remove it, so `up` retries.
                with ignoring(CitadelleError):
                    etcd_member.leave(before, node)
                with ignoring(CitadelleError):
                    engine.containers.remove(*map(cluster.topology.container, own))
                raise
            lifecycle.start_only(cluster, [name for name in own if name.endswith("-log")])
    _start_copies(cluster, steps, by_kind["pg"])
    if by_kind["haproxy"]:
        admission.admit_balancers(cluster.topology, cluster.topology.present(before.pg))
    if by_kind["pgbouncer"]:
        admission.admit_poolers(cluster.topology, cluster.topology.present(before.haproxy))
    for node in (n for kind in KINDS[2:] for n in by_kind[kind]):
        with steps.step(f"{node} : démarrage"):
            lifecycle.start_only(cluster, cluster.topology.services(node))
    backups.open_repository(cluster, steps)
    if by_kind["pg"]:
        # Wait for the clone last: it may take hours, and goes on without this command.
        with steps.step(f"{', '.join(by_kind['pg'])} : copie des données") as report:
            readiness.wait_replicas(cluster, report)
    with steps.step("Santé de tous les conteneurs"):
        readiness.wait_healthy(cluster)


def _replaces_lost(cluster: Cluster, new: Sequence[str]) -> str | None:
    """Return the lost datacentre, if its takeover is finished and all its nodes are new."""
    known = dr_state.load(cluster.home)
    if known is None or not known.finished:
        return None
    topology = cluster.topology
    lost = {node for node in topology.nodes if topology.datacenter(node) == known.lost}
    return known.lost if lost <= {*new} else None


def _start_copies(cluster: Cluster, steps: Steps, new: Sequence[str]) -> None:
    """Deliver PostgreSQL's files, and start the new replicas once the others know them."""
    # Patroni's files are validated inside the pod.
    around = [n for node in new for n in cluster.topology.services(node) if n != node]
    if around:
        with steps.step(f"{', '.join(new)} : réseau, passerelle"):
            lifecycle.start_only(cluster, around)
    installation.install_postgres(cluster, steps)
    reload.reload_files(cluster)
    if new:
        with steps.step(f"{', '.join(new)} : démarrage"):
            election.release_empty(cluster)
            lifecycle.start_only(cluster, new)


def without(cluster: Cluster, names: Sequence[str]) -> Cluster:
    """Return the cluster as if these nodes were not described."""
    nodes = tuple(n for n in cluster.topology.inventory.nodes if n.name not in names)
    return with_nodes(cluster, nodes)


def with_nodes(cluster: Cluster, nodes: tuple[Node, ...]) -> Cluster:
    """Return the cluster as if these nodes were described, and no others."""
    inventory = dataclasses.replace(cluster.topology.inventory, nodes=nodes)
    return dataclasses.replace(
        cluster, topology=dataclasses.replace(cluster.topology, inventory=inventory)
    )

"""Nodes that join a cluster that serves, or leave it: the others go on.

What a new node changes for the older ones is read again where it can be (pg_hba.conf, the pods'
packet filters). A machine whose containers must be replaced all the same is, one after another, as
by ``invoke roll``: for a new PostgreSQL, the load balancers.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress

from citadelle import pki
from citadelle.apply import election, etcd_leader, etcd_member, lifecycle, recreate, roll
from citadelle.apply.node_restart import Roll
from citadelle.backup import backups
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, wait_until
from citadelle.clients import engine, postgres
from citadelle.clients.confined import owned
from citadelle.clients.patroni import Patroni
from citadelle.deploy import compose, containers, delivery
from citadelle.machines import preflight
from citadelle.model.cluster import Cluster
from citadelle.model.located import Machine
from citadelle.model.places import KINDS, NODE, Node, kind_of
from citadelle.model.roles import Role
from citadelle.observe import journal, major, status

# Patroni forgets a member that is gone with its lease.
FORGOTTEN_SECONDS = 60
# Who is copied from a node, or reads its changes.
FOLLOWERS = """
SELECT application_name FROM pg_stat_replication
UNION ALL SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical';
"""


def joining(cluster: Cluster) -> tuple[str, ...]:
    """Return the nodes without a container, when the others need not stop for them.

    Else an ordinary `up` does it all: it mends, and changes what all share, at once.
    """
    pki.require(cluster)
    engine.require()
    topology, words = cluster.topology, containers.health(cluster)
    new = tuple(node for node in topology.nodes if words[topology.services(node)[0]] == "absent")
    # With a first backup1 or watch1, the nodes that stay get agents, or who measures them.
    beside = any(
        words[c.name] == "absent" and c.node not in new
        for c in topology.containers
        if c.role in (Role.AGENT, Role.METRICS)
    )
    if not new or len(new) == len(topology.nodes) or beside:
        return ()
    # A machine that died may have taken the only synchronous replica with it.
    cured = [status.NO_STANDBY] if topology.several and {*new} & {*cluster.pg} else []
    try:
        seen = roll.require(without(cluster, new), cured, complete=False)
        if seen.leader in new:
            # Its lease outlives it: for a few seconds all seems well.
            raise CitadelleError(f"{seen.leader}, le primaire, vient de disparaître.")
    except CitadelleError as error:
        preflight.refuse_new_members(cluster, f"\n{error}")
        return ()
    return new


def add(cluster: Cluster, new: Sequence[str]) -> Steps:
    """Bring up what is new, then tell the others; pooled clients see no error.

    Raises:
        CitadelleError: as `roll` does; what has been brought up stays.
    """
    if replaced := _replaces_lost(cluster, new):
        console.print(f"{replaced} renaît sur d'autres machines ; ensuite : « invoke switchover ».")
        # At once: interrupted, this is taken up again as any other start.
        journal.forget(cluster.home)
    else:
        journal.refuse(cluster.home, "Ajouter un nœud")
    preflight.refuse_strays(cluster)
    steps, before = Steps(), without(cluster, new)
    lifecycle.install(cluster, steps)
    if missing := status.health(before).new_containers:
        recreate.apply(cluster, missing)
    by_kind = {kind: [node for node in new if kind_of(node) == kind] for kind in KINDS}
    for node in by_kind["etcd"]:
        with steps.step(f"{node} : entrée dans le quorum"):
            own = cluster.topology.services(node)
            services = map(cluster.topology.service, own)
            compose.run(cluster, "up", "--no-start", "--no-deps", *services)
            try:
                etcd_member.replace(cluster, node, etcd_member.root(cluster, before.etcd))
            except BaseException:
                # With a container it would no longer count as joining: the next `up` begins anew.
                with suppress(CitadelleError):
                    etcd_member.leave(before, node)
                with suppress(CitadelleError):
                    engine.docker("rm", "--force", *map(cluster.topology.container, own))
                raise
    _start_copies(cluster, before, steps, by_kind["pg"])
    for node in (n for kind in KINDS[2:] for n in by_kind[kind]):
        with steps.step(f"{node} : démarrage"):
            recreate.apply(cluster, cluster.topology.services(node))
    backups.open_repository(cluster, steps)
    if by_kind["pg"]:
        # Last: it may take hours, and goes on without this command.
        with steps.step(f"{', '.join(by_kind['pg'])} : copie des données") as tell:
            lifecycle.wait_replicas(cluster, tell)
    with steps.step("Santé de tous les conteneurs"):
        lifecycle.wait_healthy(cluster)
    _tell(cluster, steps)
    # Backups are lost with the machine that kept them.
    backups.ensure_first(cluster, steps)
    return steps


def _replaces_lost(cluster: Cluster, new: Sequence[str]) -> str | None:
    """Return the datacentre whose takeover is over, when all that was lost with it is new."""
    known = journal.load(cluster.home)
    if known is None or not known.finished:
        return None
    topology = cluster.topology
    lost = {node for node in topology.nodes if topology.datacenter(node) == known.lost}
    return known.lost if lost <= {*new} else None


def _start_copies(cluster: Cluster, before: Cluster, steps: Steps, new: Sequence[str]) -> None:
    """Deliver PostgreSQL's files, and start the new replicas once the others know them."""
    # Patroni's files are validated inside the pod.
    around = [n for node in new for n in cluster.topology.services(node) if n != node]
    if around:
        with steps.step(f"{', '.join(new)} : réseau, passerelle"):
            recreate.apply(cluster, around)
    lifecycle.install_postgres(cluster, steps)
    lifecycle.read_rules(before)
    if new:
        with steps.step(f"{', '.join(new)} : démarrage"):
            election.release_empty(cluster)
            recreate.apply(cluster, new)


def remove(cluster: Cluster, node: str, confirm: Callable[[], None]) -> Steps:
    """Take a node out that machines.yml no longer has, once nothing leans on it.

    Raises:
        CitadelleError: before anything is touched, with each reason to keep it.
    """
    journal.refuse(cluster.home, f"Retirer {node}")
    steps, whole = Steps(), _with(cluster, node)
    if kind_of(node) == "etcd":
        etcd_member.lead_within(cluster)
    with steps.step(f"Rien ne dépend de {node}"):
        roll.require(cluster)
        if reasons := list(_reasons(whole, node)):
            raise CitadelleError("\n".join(f"{node} {reason}" for reason in reasons))
    confirm()
    lifecycle.install(cluster, steps)
    lifecycle.install_postgres(cluster, steps)
    if kind_of(node) == "etcd":
        # At once: a member that is restarted could leave the leadership to this one.
        with steps.step(f"{node} : sortie du quorum"):
            etcd_member.leave(cluster, node)
    else:
        _tell(cluster, steps)
    with steps.step(f"{node} : arrêt, conteneurs et données supprimés"):
        _delete(whole, node)
    if kind_of(node) == "pg":
        with steps.step(f"{node} oublié de Patroni"):
            wait_until(lambda: _listed(cluster, node), f"{node} oublié", FORGOTTEN_SECONDS)
    # Two members of etcd leave one after the other: the others are told once.
    if kind_of(node) == "etcd" and not preflight.strays(cluster):
        _tell(cluster, steps)
    return steps


def _tell(cluster: Cluster, steps: Steps) -> None:
    """Replace what does not run with the files of today, node by node."""
    work = Roll(cluster, steps)
    changed = recreate.outdated(cluster)
    order = roll.order(roll.healthy(cluster))
    # Load balancers first: by them, a new replica serves readers while the others restart.
    for node in sorted(order, key=lambda node: node not in cluster.haproxy):
        if changed & {*cluster.topology.services(node)}:
            roll.renew(work, node)
    with steps.step("Comptes et configuration partagée"):
        lifecycle.settle(cluster)
    lifecycle.read_rules(cluster)
    etcd_leader.keep_apart(cluster, steps)


def _reasons(whole: Cluster, node: str) -> Iterator[str]:
    """Yield, in French, what leans on a node."""
    names = whole.topology.services(node)
    there = containers.inspected(whole).keys()
    if (
        not there & {*names}
        and node not in preflight.with_data(whole)
        and not _counted(whole, node)
    ):
        yield "n'a ni conteneur ni données : rien à retirer"
    elif (change := major.load(whole.home)) and change.kept == node:
        yield f"garde les données de PostgreSQL {change.before} : « invoke upgrade --keep » d'abord"
    elif kind_of(node) == "pg" and containers.health(whole)[node] in containers.RUNNING:
        yield from _leaning(whole, node)


def _counted(whole: Cluster, node: str) -> bool:
    """Tell whether etcd still counts a member, though its machine may be gone."""
    if kind_of(node) != "etcd":
        return False
    client = etcd_member.root(whole, [member for member in whole.etcd if member != node])
    return etcd_member.peer_url(whole.topology, node) in etcd_member.urls(client)


def _leaning(whole: Cluster, node: str) -> Iterator[str]:
    """Yield it of a PostgreSQL; that another can be synchronous, machines.yml has shown."""
    if Patroni(whole).leader() == node:
        yield "est le primaire : « invoke switchover » d'abord"
    elif followers := postgres.run_sql(whole.topology, node, FOLLOWERS).split():
        yield f"alimente {', '.join(followers)}"


def _delete(whole: Cluster, node: str) -> None:
    """Stop a node as at a shutdown, its network last, then remove its containers and volumes.

    Those too that it had beside others.
    """
    present, left = containers.inspected(whole).keys(), without(whole, [node]).topology
    for name in reversed(whole.topology.container_names):
        if name in present and name not in left.container_names:
            container = whole.topology.container(name)
            # What holds a network open has nothing to save, and would not hear SIGTERM.
            if name not in whole.topology.holders:
                stop = ("stop", f"--time={recreate.STOP_SECONDS}", container)
                engine.docker(*stop, seconds=2 * recreate.STOP_SECONDS)
            engine.docker("rm", "--force", container)
    kept = delivery.volumes(left)
    gone = {f"{whole.name}_{v}" for v in delivery.volumes(whole.topology) if v not in kept}
    known = owned(whole, "volume")
    # As they are known, with their machine.
    if volumes := [volume for volume in known if volume in gone]:
        engine.docker("volume", "rm", *volumes)


def _listed(cluster: Cluster, node: str) -> str | None:
    return "encore connu" if node in [m.name for m in Patroni(cluster).members()] else None


def without(cluster: Cluster, names: Sequence[str]) -> Cluster:
    """Return the cluster as if these nodes were not described."""
    nodes = tuple(n for n in cluster.topology.places.nodes if n.name not in names)
    return _having(cluster, nodes)


def _with(cluster: Cluster, name: str) -> Cluster:
    """Return the cluster as if this node were still described, where its containers are."""
    places = cluster.topology.places
    if not NODE.fullmatch(name):
        raise CitadelleError(f"« {name} » n'est pas un nom de nœud (pg4, haproxy3…).")
    if name in cluster.topology.nodes:
        line = places.node(name).line
        raise CitadelleError(
            f"{name} est décrit : retirez d'abord la ligne {line} de machines.yml."
        )
    machine = _found(cluster, name) if cluster.topology.several else places.machines[0]
    gone = Node(name, 0, machine.name, places.datacenters[0], "")
    return _having(cluster, (*places.nodes, gone))


def _found(cluster: Cluster, node: str) -> Machine:
    """Return the machine that has a node's containers or volumes, the first if none has."""
    things = (thing for kind in ("container", "volume") for thing in owned(cluster, kind))
    left = (engine.where(thing) for thing in things if re.search(rf"[-_]{node}\b", thing))
    return next(left, cluster.topology.machines[0])


def _having(cluster: Cluster, nodes: tuple[Node, ...]) -> Cluster:
    places = dataclasses.replace(cluster.topology.places, nodes=nodes)
    return dataclasses.replace(
        cluster, topology=dataclasses.replace(cluster.topology, places=places)
    )

"""Compute the actions that take a machine out of service and bring it back. No I/O."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from citadelle.apply.plan.actions import NO_EFFECT, Action, Kind
from citadelle.apply.plan.rollout import EFFECTS, VIP_MOVES, WRITERS_CUT
from citadelle.model.finding import Code, Finding
from citadelle.model.network import vip
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import kind_of
from citadelle.observe.operations.maintenance_state import nodes_of
from citadelle.observe.snapshot import Status

STOPPING = ("watch", "pg", "vip", "pgbouncer", "haproxy", "backup", "etcd")
STARTING = ("etcd", "backup", "pg", "haproxy", "pgbouncer", "vip", "watch")
STOPPED = ("created", "exited")
STOP_EFFECTS = EFFECTS | {
    "vip": VIP_MOVES,
    "haproxy": "ses sessions directes sont coupées",
    "backup": "rien ; ni sauvegarde ni archivage : le WAL attend sur les nœuds",
    "watch": "rien ; plus aucune alerte, pour tout le cluster",
}
REMOTE_WAIT = "chaque commit attend le site distant, jusqu'à la fin de la maintenance"


def without(topology: Topology, nodes: list[str]) -> Topology:
    """Return the topology without these nodes, to reach the others; never render files from it."""
    left = tuple(node for node in topology.inventory.nodes if node.name not in nodes)
    return replace(topology, inventory=replace(topology.inventory, nodes=left))


def refusals(topology: Topology, machine: str) -> Iterator[str]:
    """Yield, in French, why the cluster cannot serve without this machine."""
    left = without(topology, nodes_of(topology, machine))
    if 2 * len(left.etcd) <= len(topology.etcd):
        yield "etcd perdrait son quorum"
    if not any(map(left.priority, left.pg)):
        yield "elle porte le dernier PostgreSQL qui peut être primaire"
    elif len(left.pg) == 1 and topology.settings.synchronous_strict == "oui":
        yield "sans réplica, SYNCHRONOUS_STRICT bloquerait les commits"
    endpoints = {"le seul HAProxy": left.haproxy, "le seul PgBouncer": left.pgbouncer}
    yield from (f"elle porte {what}" for what, others in endpoints.items() if not others)
    if topology.vip and not left.vip_nodes:
        yield "aucune autre machine ne peut porter l'adresse virtuelle"


def problems_elsewhere(seen: Status, machine: str) -> list[Finding]:
    """Return the cluster's problems, except those caused by this machine's absence."""
    nodes = nodes_of(seen.topology, machine)
    primary_is_alone = len({*seen.topology.pg} - {*nodes}) == 1

    def is_expected(problem: Finding) -> bool:
        if problem.code is Code.NO_STANDBY:
            return primary_is_alone
        return problem.machine == machine or problem.concerns(nodes)

    return [problem for problem in seen.problems() if not is_expected(problem)]


def substitute_standbys(topology: Topology, machine: str) -> list[str]:
    """Return the remote standbys that must be allowed to be synchronous during the maintenance."""
    left = without(topology, nodes_of(topology, machine)).pg
    remote = [node for node in left if not topology.sync_priority(node)]
    return remote if len(left) - len(remote) <= 1 else []


def drain(seen: Status, machine: str) -> Iterator[Action]:
    """Yield the remaining actions that stop everything on a machine."""
    topology, reason = seen.topology, f"maintenance de {machine}"
    synchronous = {member.name for member in seen.members if member.is_sync_standby}
    if not synchronous & {*(remote := substitute_standbys(topology, machine))}:
        yield from (Action(Kind.SYNCHRONOUS, node, reason, REMOTE_WAIT) for node in remote)
    if seen.leader and seen.leader in nodes_of(topology, machine):
        yield Action(Kind.SWITCHOVER, seen.leader, reason, WRITERS_CUT)
    for kind, target, names in _parts(topology, machine, STOPPING):
        if left := tuple(n for n in names if seen.containers[n] not in (*STOPPED, "absent")):
            effect = STOP_EFFECTS[kind]
            if kind == "pg" and len(topology.pg[1:]) == 1:
                effect += " ; le primaire reste sans réplica"
            if kind == "watch" and (peers := topology.watch_peers(target)):
                effect = f"rien ; {peers[0]} envoie seul les alertes"
            yield Action(Kind.STOP, target, reason, effect, containers=left)


def resume(seen: Status, machine: str) -> Iterator[Action]:
    """Yield the actions that start a machine's stopped containers, unchanged."""
    for _, target, names in _parts(seen.topology, machine, STARTING):
        if left := tuple(name for name in names if seen.containers[name] in STOPPED):
            yield Action(Kind.RESUME, target, f"arrêté sur {machine}", NO_EFFECT, containers=left)


def repairs(seen: Status) -> Iterator[Action]:
    """Yield the repairs of the other machines during a maintenance; changes wait for its end."""
    drained = seen.topology.machine(seen.drained[0])
    for machine in seen.topology.machines:
        yield from resume(seen, machine.name) if machine != drained else ()
    if seen.has(Code.NO_STANDBY):
        yield from (one for one in drain(seen, drained.name) if one.kind is Kind.SYNCHRONOUS)


def _parts(
    topology: Topology, machine: str, order: tuple[str, ...]
) -> list[tuple[str, str, list[str]]]:
    """Return each node of a machine with its kind and containers; keepalived counts as one."""
    found = []
    for node in nodes_of(topology, machine):
        own = vip.container(node)
        found.append((kind_of(node), node, [n for n in topology.services(node) if n != own]))
        if node in topology.vip_nodes:
            found.append(("vip", own, [own]))
    return sorted(found, key=lambda part: order.index(part[0]))

"""Decide which nodes restart, and in which order, so that the service goes on. No I/O.

The order is: etcd (its leader last), the replicas (remote ones first), the former primary after a
switchover, the load balancers, the poolers, the backup repository, then monitoring.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from citadelle.apply.plan import parameters
from citadelle.apply.plan.actions import Action, Kind
from citadelle.apply.plan.desired import Desired
from citadelle.apply.record.change import Change
from citadelle.apply.state.observed import Observed
from citadelle.clients.patroni import PatroniRole
from citadelle.deploy import compose, reloadable
from citadelle.deploy.images import stage_of, tag_of
from citadelle.deploy.reloadable import Effect
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import kind_of
from citadelle.model.topology.roles import Container
from citadelle.observe.snapshot import Status

POOLED_WAIT = "les clients du pooler attendent, sans erreur (en mode session, ils se reconnectent)"
WRITERS_CUT = f"{POOLED_WAIT} ; les sessions directes du primaire sont coupées"
VIP_MOVES = "si sa machine porte l'adresse virtuelle, les sessions qui y passent sont coupées"
VIP_GONE = "sa machine ne sert plus l'adresse virtuelle"
# The effect on clients, by kind of node, when a container that serves them restarts.
EFFECTS = {
    "etcd": "rien",
    "pg": "ses lecteurs directs sont coupés",
    "haproxy": f"{POOLED_WAIT} ; ses sessions directes sont coupées",
    "pgbouncer": "ses clients se reconnectent à un autre",
    "backup": "rien ; une sauvegarde en cours est à refaire",
    "watch": "rien",
}
# The effect when no other node of that kind can do its work.
ALONE = {
    "etcd": "etcd perd son quorum : les écritures s'arrêtent s'il tarde à revenir",
    "pg": "aucun nœud ne le remplace : les écritures s'arrêtent jusqu'à son retour",
    "haproxy": "seul HAProxy : ses clients directs sont refusés quelques secondes",
    "pgbouncer": "seul PgBouncer : ses clients sont refusés quelques secondes",
}


@dataclass(frozen=True)
class Scope:
    """Options that widen, narrow or reorder the restarts of a plan."""

    # Restart also the nodes for which nothing is pending.
    force: bool = False
    # Restart no other node than this one.
    node: str = ""
    # Restart the load balancers first, so that a new replica serves reads while others restart.
    balancers_first: bool = False


PENDING = Scope()


def actions(desired: Desired, observed: Observed, scope: Scope) -> Iterator[Action]:
    """Yield the restarts, one node at a time."""
    topology, stale = desired.topology, outdated(desired, observed)
    nodes = [node for node in topology.present(order(observed.health)) if scope.node in ("", node)]
    if scope.balancers_first:
        nodes.sort(key=lambda node: node not in topology.haproxy)
    pg = [node for node in nodes if node in topology.pg]
    for node in nodes:
        if node not in pg:
            yield from _restart(desired, observed, node, stale, force=scope.force)
        elif node == pg[0]:
            yield from _postgresql(desired, observed, pg, stale, force=scope.force)


def order(seen: Status) -> list[str]:
    """Return every node in the order of a rolling restart, given the current roles."""
    topology = seen.topology
    leads = {m.name: m.leader for m in seen.etcd}
    role = {m.name: m.role for m in seen.members}

    def rank(node: str) -> tuple[bool, bool, bool]:
        # The synchronous standby comes just before the primary, as it is the switchover's target.
        return (
            node == seen.leader,
            role.get(node) == PatroniRole.SYNC_STANDBY,
            not topology.is_remote(node),
        )

    return [
        *sorted(topology.etcd, key=lambda name: leads[name]),
        *sorted(topology.pg, key=rank),
        *topology.haproxy,
        *topology.pgbouncer,
        *topology.backup,
        *topology.watch,
    ]


def serving(topology: Topology, node: str) -> set[str]:
    """Return the containers of a node that client traffic goes through, without the sidecars."""
    return {node, f"{node}-net", f"{node}-gw"} & {*topology.services(node)}


def _may_move_vip(topology: Topology, node: str, names: tuple[str, ...]) -> bool:
    """Tell whether these containers of a node include keepalived or a service that it checks."""
    beside = topology.machine(node) in map(topology.machine, topology.vip_nodes)
    checked = node in (*topology.haproxy, *topology.pgbouncer)
    return beside and checked and bool({*names} - {f"{node}-metrics", f"{node}-log"})


def outdated(desired: Desired, observed: Observed) -> dict[str, str]:
    """Map each container that must be replaced or restarted to the reason, in French."""
    reasons = {}
    for container in desired.topology.containers:
        if container.name not in observed.containers:
            continue
        if reason := _why(desired, observed, container):
            reasons[container.name] = reason
    return reasons


def new_image(desired: Desired, observed: Observed, name: str) -> Change | None:
    """Return the change of a container's image, if it runs another one than it should."""
    if name not in observed.containers:
        return None
    image = observed.containers[name].image
    stage = stage_of(image)
    tag = tag_of(image)
    suffix = desired.environment["PG_SUFFIX"] if stage == "pg" else ""
    wanted = desired.environment[compose.TAG_VARIABLES.get(stage, compose.SET_TAG)] + suffix
    return Change("image", tag, wanted) if tag != wanted else None


def _why(desired: Desired, observed: Observed, container: Container) -> str:
    name, instance = container.name, observed.containers[container.name]
    if name == container.node and any(move.node == name for move in observed.moves):
        return "changement de disque"
    if new_image(desired, observed, name) or name in observed.superseded:
        return "nouvelle image"
    if instance.startup != desired.startup[name]:
        return "fichiers lus au démarrage"
    if instance.definition != desired.definitions[name] or instance.detached:
        return "définition du conteneur"
    edited = any(
        one.sha256 != desired.files[name].get(path, one.sha256)
        and one.ctime < (instance.started or 0)
        and reloadable.effect(container.role, path) is Effect.RESTART
        for path, one in observed.files.get(name, {}).items()
    )
    return "démarré avec un fichier modifié sur place" if edited else ""


def _postgresql(
    desired: Desired, observed: Observed, nodes: list[str], stale: Mapping[str, str], *, force: bool
) -> Iterator[Action]:
    """Yield the actions for the PostgreSQL nodes; ``nodes`` lists the primary last."""
    leader = observed.health.leader or ""
    changes = {
        node: parameters.restarted(desired, server) for node, server in observed.servers.items()
    }
    standbys, own = [node for node in nodes if node != leader], changes.get(leader, ())
    if leader in nodes and parameters.lowered(own):
        for node in standbys:
            if parameters.raised(changes.get(node, ())):
                yield from _restart(desired, observed, node, stale, changes[node], force=force)
        reason = "baisse d'un paramètre que les réplicas suivent"
        yield Action(Kind.RESTART_PRIMARY, leader, reason, WRITERS_CUT, own, (leader,))
        own = ()
    for node in standbys:
        yield from _restart(desired, observed, node, stale, changes.get(node, ()), force=force)
    if leader in nodes:
        restart = [*_restart(desired, observed, leader, stale, force=force)]
        yield from _primary(desired.topology, leader, own, restart)


def _primary(
    topology: Topology, leader: str, changes: tuple[Change, ...], restart: list[Action]
) -> list[Action]:
    """Return the actions that apply parameters to the primary, and its containers' ``restart``."""
    stops = any(serving(topology, leader) & {*one.containers} for one in restart)
    if not (stops or changes):
        return restart
    reason, others = "le primaire doit redémarrer", successors(topology, leader)
    # Patroni restarts the former primary, which is enough to apply a parameter.
    switchover = Action(Kind.SWITCHOVER, leader, reason, WRITERS_CUT, changes)
    as_near = [one for one in others if topology.is_remote(leader) or not topology.is_remote(one)]
    if as_near or not topology.lacks_postgresql:
        return [switchover, *restart]
    if others:
        reason = "le primaire revient au centre préféré"
        back = [Action(Kind.SWITCHOVER, node, reason, WRITERS_CUT) for node in others]
        return [switchover, *restart, *back]
    if stops:
        return [replace(one, changes=(*changes, *one.changes)) for one in restart]
    in_place = Action(
        Kind.RESTART_PRIMARY, leader, reason, ALONE["pg"], changes, (leader,), outage=True
    )
    return [in_place, *restart]


def successors(topology: Topology, leader: str) -> list[str]:
    """Return the present nodes to which a primary may hand over."""
    others = (node for node in topology.present(topology.pg) if node != leader)
    return [node for node in others if topology.priority(node) and topology.sync_priority(node)]


def _is_indispensable(topology: Topology, node: str, leader: str | None) -> bool:
    """Tell whether clients may lose the service while a node restarts."""
    kind = kind_of(node)
    others = [one for one in topology.present(topology.of(kind)) if one != node]
    if kind == "etcd":
        return 2 * len(others) <= len(topology.etcd)
    if kind == "pg":
        if node == leader and topology.lacks_postgresql and not successors(topology, node):
            return True
        # After its switchover, the former primary is a replica too.
        return len(others) == 1 and topology.settings.synchronous_strict == "oui"
    if kind == "haproxy":
        return not others and len(topology.haproxy) > 1
    return kind == "pgbouncer" and not others


def _restart(
    desired: Desired,
    observed: Observed,
    node: str,
    stale: Mapping[str, str],
    changes: tuple[Change, ...] = (),
    *,
    force: bool,
) -> Iterator[Action]:
    """Yield a node's restart, if it needs one."""
    topology, kind = desired.topology, kind_of(node)
    services = topology.present(topology.services(node))
    replaced = [name for name in services if name in stale]
    names = (
        services if force else tuple(n for n in services if n in stale or (n == node and changes))
    )
    if not names:
        return
    reasons = [*(stale[name] for name in replaced), *(["paramètres"] if changes else [])]
    causes = (one for name in replaced for one in desired.causes.get(name, ()))
    images = filter(None, (new_image(desired, observed, name) for name in replaced))
    moves = (
        Change(move.volume, move.shown(move.source), move.shown(move.target))
        for move in observed.moves
        if move.node == node
    )
    serves = bool(serving(topology, node) & {*names})
    alone = serves and _is_indispensable(topology, node, observed.health.leader)
    effect = (ALONE if alone else EFFECTS)[kind] if serves or kind == "backup" else "rien"
    if _may_move_vip(topology, node, names):
        effect = f"{effect} ; {VIP_MOVES}" if serves else VIP_MOVES
    yield Action(
        Kind.REPLACE if replaced else Kind.RESTART,
        node,
        ", ".join(dict.fromkeys(reasons)) or "demandé",
        effect,
        tuple(dict.fromkeys((*changes, *causes, *images, *moves))),
        names,
        outage=alone,
    )

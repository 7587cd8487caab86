"""Compute the least disruptive actions that turn the observed state into the desired. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from citadelle.apply.plan import parameters, rollout
from citadelle.apply.plan.actions import NO_EFFECT, Action, Kind
from citadelle.apply.plan.desired import Desired
from citadelle.apply.plan.rollout import PENDING, Scope
from citadelle.apply.record.change import Change
from citadelle.apply.state.observed import Observed
from citadelle.base import release
from citadelle.clients.patroni import Member
from citadelle.deploy import compose, reloadable
from citadelle.deploy.migration import older_images
from citadelle.deploy.reloadable import Effect
from citadelle.model.drift import Repair
from citadelle.model.finding import Code, Finding, joined
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import Container, Role

# The variables of build/compose.env that may differ between nodes during a rolling change.
ROLLING = (
    compose.SET_TAG,
    *compose.TAG_VARIABLES.values(),
    "PG_SUFFIX",
    "PG_MEMORY_MB",
    "PG_PROCESSES",
    "ORIGIN",
    "SYSLOG_ADDRESS",
    "SYSLOG_PORT",
    "BACKUP_S3_PORT",
    compose.NAMES,
    "ALERTS_PORT",
    "ALERTS_PEER_PORT",
)
CLUSTER = "cluster"
OUTAGE = "coupure du service, pour tous les clients"
NEW_SETTINGS = "leurs sessions restent ouvertes, et prennent ces valeurs"


def plan(desired: Desired, observed: Observed, scope: Scope = PENDING) -> list[Action]:
    """Return the actions in order; the list is empty when the cluster is as described.

    After a start or a replacement of everything, the executor plans the rest again.
    """
    first = [*_build(observed), *_moves(desired, observed)]
    if everything := _replace_all(desired, observed):
        return [*first, everything]
    start = [*_start(desired, observed)]
    if not observed.health.leader:
        return [*first, *start]
    repairs = (
        Change(d.title, d.found, d.declared) for d in observed.drift if d.repair is Repair.UP
    )
    changes = (*repairs, *observed.declarations)
    sql = Action(Kind.SQL, CLUSTER, ", ".join(observed.accounts), _sql_effect(observed), changes)
    accounts = [sql] if observed.accounts else []
    # SQL comes after the restarts if the image changes: the schema may need the new image.
    late = any(rollout.new_image(desired, observed, node) for node in desired.topology.pg)
    # An extension may likewise need its library loaded.
    late |= any(parameters.changes_libraries(desired, one) for one in observed.servers.values())
    reloaded = [*reloads(desired, observed)]
    # The expiry alert gets the new dates only once every listener has its new certificate.
    watch = [action for action in reloaded if action.target in desired.topology.watch]
    return [
        *first,
        *start,
        *_deliver(desired, observed),
        *_containers(desired, observed),
        *([] if late else accounts),
        *_configure(desired, observed),
        *(action for action in reloaded if action not in watch),
        *rollout.actions(desired, observed, scope),
        *(accounts if late else []),
        *watch,
    ]


def _sql_effect(observed: Observed) -> str:
    """Return the effect of new passwords; access_effects.py adds that of the declarations."""
    users = ", ".join(observed.new_passwords)
    return f"l'ancien mot de passe de {users} n'ouvre plus de session" if users else NO_EFFECT


def _build(observed: Observed) -> Iterator[Action]:
    if observed.missing_images:
        reason = f"absentes : {', '.join(observed.missing_images)}"
        yield Action(Kind.BUILD, "images", reason, NO_EFFECT)


def _moves(desired: Desired, observed: Observed) -> Iterator[Action]:
    for move in observed.misplaced:
        old, new = move.machine.name, desired.topology.machine(move.node).name
        if move.carries_data:
            reason = f"il passe de {old} à {new} avec ses données ; {old} garde les anciennes"
        else:
            reason = f"il sert sur {new} ; {old} l'arrête et garde ses anciennes données"
        yield Action(Kind.MOVE, move.node, f"{reason} jusqu'à « invoke disks.forget »", NO_EFFECT)


def left_behind(desired: Desired, observed: Observed) -> dict[str, str]:
    """Say, in French and by node, what stays on an absent server when that node starts empty."""
    found = {}
    for node, server in observed.left_behind.items():
        if node in desired.topology.watch:
            found[node] = f"{node} repart vide : ses mesures et ses silences restent sur {server}"
            continue
        found[node] = (
            f"{node} repart d'un dépôt vide : les sauvegardes, le WAL et les archives restent sur "
            f"{server}, et ne se restaureront que si ce serveur et son disque reviennent"
        )
        if desired.topology.settings.backup_copies:
            found[node] += " ; pour repartir de leur copie, lancez d'abord « invoke backup.fetch »"
    return found


def _replace_all(desired: Desired, observed: Observed) -> Action | None:
    """Return a REPLACE_ALL action if running containers must change and cannot do so in turn."""
    running = [name for name, one in observed.containers.items() if one.started]
    if not running:
        return None
    changes = tuple(cluster_wide(desired, observed))
    outdated = rollout.outdated(desired, observed)
    closed = [p for p in observed.health.closed if f"{p}-net" in outdated]
    if changes:
        reason = f"{', '.join(one.name for one in changes)} change pour tout le cluster à la fois"
    elif observed.interrupted:
        reason = "un changement de tout le cluster a été interrompu"
    elif (
        not observed.health.leader
        and {*outdated} & {*running}
        and {*running} & {*desired.topology.pg}
    ):
        reason = "des conteneurs sont à remplacer, et aucun primaire ne répond"
    elif len(closed) == len(desired.topology.pgbouncer):
        reason = "les ports de tous les PgBouncer changent"
    else:
        return None
    return Action(Kind.REPLACE_ALL, CLUSTER, reason, OUTAGE, changes, outage=True)


def cluster_wide(desired: Desired, observed: Observed) -> Iterator[Change]:
    """Yield the release, ports, networks, authorities and secrets on which all nodes must agree."""
    if older_images.are_among(observed.health.inspected.values()):
        older = f"antérieure à {older_images.OLDEST_ROLLING}"
        yield Change("la version de Citadelle", older, release.current().version)
    before = observed.environment
    for name, wanted in sorted(desired.environment.items()) if before else ():
        old = before.get(name)
        # A value is absent if this workstation did not record it, or if its variable is new.
        if old is None or old == wanted or name in ROLLING:
            continue
        if not name.startswith(compose.AUTHORITY):
            secret = name in compose.SECRET_DIGESTS
            shown = "un mot de passe interne" if name == compose.INTERNAL_SECRETS else name
            yield Change(shown, *(("(secret)", "(autre secret)") if secret else (old, wanted)))
        elif old not in observed.trusted:
            yield Change(name, old, wanted)


def _start(desired: Desired, observed: Observed) -> Iterator[Action]:
    health, topology = observed.health, desired.topology
    if not any(one.started for one in observed.containers.values()):
        yield Action(Kind.START, CLUSTER, "rien ne tourne", "le service commence")
        return
    new = [
        node
        for node in topology.present(topology.nodes)
        if health.containers[topology.services(node)[0]] == "absent"
    ]
    if new and health.leader:
        reasons = {move.node: "démarrage sur son nouveau serveur" for move in observed.misplaced}
        reasons |= left_behind(desired, observed)
        yield from (
            Action(Kind.ADD, node, reasons.get(node, "nouveau nœud"), NO_EFFECT) for node in new
        )
    elif problems := unhealthy(observed):
        yield Action(Kind.START, CLUSTER, joined(problems), "ce qui sert continue")


def unhealthy(observed: Observed) -> list[Finding]:
    """Return the cluster's problems, except those that the plan's own actions will fix."""
    health = observed.health
    # A new password of the application is refused until PostgreSQL has it.
    cured = [Code.POOLER_REFUSES_LOGIN] if observed.accounts else []
    return [one for one in health.obstacles(health.new_containers) if one.code not in cured]


def _containers(desired: Desired, observed: Observed) -> Iterator[Action]:
    """Yield the containers to add to or remove from a node, such as an optional backup mirror."""
    topology = desired.topology
    for name in observed.containers:
        if name not in topology.container_names and name.partition("-")[0] in topology.nodes:
            effect = rollout.VIP_GONE if name.endswith("-vip") else NO_EFFECT
            reason = "conteneur qui n'est plus décrit"
            yield Action(Kind.REMOVE, name, reason, effect, containers=(name,))
    for name in observed.health.new_containers:
        yield Action(Kind.ADD, name, "nouveau conteneur", NO_EFFECT, containers=(name,))


def _undelivered(desired: Desired, observed: Observed, consumer: str) -> set[str]:
    """Return the files that are missing, different or superfluous in a consumer's volume."""
    there = {path: one.sha256 for path, one in observed.files.get(consumer, {}).items()}
    different = {path for path, _ in there.items() ^ desired.files[consumer].items()}
    if desired.topology.absence.names:  # the expiry alert must still fire for the absent nodes
        different.discard(reloadable.EXPIRY_RULES)
    return different


def _deliver(desired: Desired, observed: Observed) -> Iterator[Action]:
    for consumer in desired.topology.consumers:
        is_silent = desired.topology.machine(consumer.node).name in observed.health.silent
        if is_silent or not desired.topology.is_present(consumer.name):
            continue
        if paths := tuple(sorted(_undelivered(desired, observed, consumer.name))):
            changes = desired.causes.get(consumer.name, ())
            yield Action(
                Kind.DELIVER, consumer.name, _named(paths), NO_EFFECT, changes, files=paths
            )


def _configure(desired: Desired, observed: Observed) -> Iterator[Action]:
    if observed.shared is None:
        return
    wanted = applicable_configuration(desired.topology, desired.shared, observed.health.members)
    if changes := tuple(_differences(wanted, observed.shared)):
        yield Action(
            Kind.CONFIGURE, CLUSTER, "configuration partagée de Patroni", NO_EFFECT, changes
        )


def _differences(wanted: Mapping[str, Any], found: object) -> Iterator[Change]:
    for name, value in wanted.items():
        there = found.get(name) if isinstance(found, dict) else None
        if isinstance(value, dict):
            yield from _differences(value, there)
        elif there != value:
            yield Change(name, "" if there is None else str(there), str(value))


def reloads(desired: Desired, observed: Observed, *, replacing: bool = True) -> Iterator[Action]:
    """Yield a reload for each container that runs with outdated files that it can reload.

    ``replacing`` means that the outdated containers will be replaced next.
    """
    outdated = rollout.outdated(desired, observed) if replacing else {}
    for container in desired.topology.containers:
        paths = _unloaded(desired, observed, container)
        if container.name in outdated:
            # Its replacement will read the certificates, but access rules cannot wait for that.
            rules = container.role is not Role.WATCH
            paths = [path for path in paths if rules and not reloadable.is_leaf(path)]
        if paths:
            server = observed.servers.get(container.name)
            changes = parameters.reloaded(desired, server) if server else ()
            effect = NEW_SETTINGS if changes else NO_EFFECT
            yield Action(
                Kind.RELOAD, container.name, _named(paths), effect, changes, files=tuple(paths)
            )


def _unloaded(desired: Desired, observed: Observed, container: Container) -> list[str]:
    """Return the files to reload, including certificates read at each use, to verify them."""
    name = container.name
    instance = observed.containers.get(name)
    if instance is None or instance.started is None:
        return []
    delivered = observed.files.get(name, {})
    undelivered = _undelivered(desired, observed, name)
    reloaded = observed.record.reloaded if observed.record else {}
    unloaded = []
    for path in sorted(desired.files[name]):
        needs_reload = (
            reloadable.is_leaf(path) or reloadable.effect(container.role, path) is Effect.RELOAD
        )
        if not needs_reload:
            continue
        if path in undelivered:
            unloaded.append(path)
            continue
        delivered_at = delivered[path].ctime
        if instance.started < delivered_at and reloaded.get(f"{name}/{path}") != delivered_at:
            unloaded.append(path)
    return unloaded


def _named(paths: tuple[str, ...] | list[str]) -> str:
    names = ("certificats" if reloadable.is_leaf(path) else path for path in paths)
    return ", ".join(dict.fromkeys("autorités" if n.startswith("tls/") else n for n in names))


def applicable_configuration(
    topology: Topology, wanted: Mapping[str, Any], members: Sequence[Member]
) -> dict[str, Any]:
    """Return ``wanted``, without strict mode if turning it on now would block every commit."""
    standbys = [member for member in members if member.is_streaming]
    if topology.lacks_postgresql:
        standbys = [member for member in standbys if member.is_sync_standby]
    found = dict(wanted)
    if found.get("synchronous_mode_strict") and not standbys:
        del found["synchronous_mode_strict"]
    return found

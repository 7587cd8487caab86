"""Read the marker of each kind of operation, and refuse the steps that it blocks."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console
from citadelle.clients import engine
from citadelle.databases import accounts
from citadelle.databases.dump import load_state
from citadelle.deploy import compose, containers
from citadelle.model.cluster import Cluster
from citadelle.model.env import private_files
from citadelle.model.topology.roles import COPY
from citadelle.observe.operations import (
    dr_state,
    maintenance_state,
    records,
    restore_state,
    upgrade_state,
)
from citadelle.observe.operations.blocking import BLOCKED_BY, WITHOUT_LOST_SITE, Kind, Step
from citadelle.observe.operations.maintenance_state import Maintenance
from citadelle.observe.operations.records import Verdict
from citadelle.observe.operations.upgrade_state import Stage
from citadelle.shared.data_paths import SETTLED


@dataclass(frozen=True)
class Operation:
    """An operation in progress; ``message`` describes it in French and quotes ``command``.

    ``command`` resumes or ends the operation; it is empty when the marker cannot be read.
    """

    kind: Kind
    command: str
    message: str


def check(cluster: Cluster, step: Step, node: str = "", but: Collection[Kind] = ()) -> None:
    """Raise CitadelleError, with the way out, when an operation in progress blocks the step.

    ``node`` is the node that the step concerns; without one, it concerns them all. The caller
    asks the operator about the kinds in ``but``.
    """
    what, blockers = step.value.format(node=node), {*BLOCKED_BY[step]} - {*but}
    topology = cluster.topology
    is_lost = bool(node) and not (topology.is_present(node) or topology.is_remote(node))
    if topology.absence.after_takeover and step in WITHOUT_LOST_SITE and not is_lost:
        blockers.discard(Kind.TAKEOVER)
    if blockers & {Kind.TAKEOVER, Kind.UPGRADE}:
        set_aside(cluster, blockers.intersection(_judged(cluster, Verdict.ENDED)))
    if Kind.TAKEOVER in blockers and (found := _takeover(cluster)):
        raise CitadelleError(f"{what} : refusé, {found.message}")
    if Kind.UPGRADE in blockers and (found := _upgrade(cluster, only_between_versions=True)):
        raise CitadelleError(f"{what} : refusé. {found.message}")
    if Kind.MAINTENANCE in blockers and (found := _maintenance(_draining(cluster, node))):
        raise CitadelleError(f"{found.message}. Rien n'a été touché.")
    if Kind.RESTORE in blockers and (found := _restore(restore_state.read(cluster))):
        raise CitadelleError(found.message)


def in_progress(
    cluster: Cluster, states: Mapping[str, str], leader: str | None, maintenance: Maintenance | None
) -> list[Operation]:
    """Return every operation in progress, given what `status` has already observed.

    ``states`` has the state of each container. A marker on a component that does not answer is
    left out, because `status` reports that component anyway.
    """
    found = [
        _from_file(Kind.TAKEOVER, _takeover, cluster),
        _from_file(Kind.UPGRADE, _upgrade, cluster),
        _rotation(cluster),
        _replacement(cluster),
        _maintenance(maintenance),
    ]
    reachable = [node for node in cluster.pg if states[node] != containers.UNKNOWN]
    with ignoring(CitadelleError):
        found.append(_restore(restore_state.peek(cluster, [leader] if leader else reachable)))
    if leader:
        with ignoring(CitadelleError):
            found.extend(_loads(cluster, leader))
    if any(states[node] != containers.UNKNOWN for node in cluster.topology.backup):
        with ignoring(CitadelleError):
            found.append(_swap(cluster))
    ended = _judged(cluster, Verdict.ENDED)
    return [operation for operation in found if operation and operation.kind not in ended]


def unconfirmed(cluster: Cluster) -> dict[Kind, str]:
    """Return the blocking records that the cluster can neither confirm nor deny.

    Each comes with what the operator must know, in French, before going on without it.
    """
    unknown, found = _judged(cluster, Verdict.UNKNOWN), {}
    if Kind.TAKEOVER in unknown and (takeover := dr_state.load(cluster.home)):
        found[Kind.TAKEOVER] = (
            f"D'après build/secours.json, {takeover.node} a pris le relais de {takeover.lost} le "
            f"{takeover.started[:10]}, et le cluster ne dit pas si c'est encore vrai. Ne continuez "
            "que si « invoke dr.failback » a été fait depuis, ou si les anciens serveurs des deux "
            "centres sont hors service : sinon, il y aurait deux primaires."
        )
    if Kind.UPGRADE in unknown and (upgrade := _upgrade(cluster, only_between_versions=True)):
        found[Kind.UPGRADE] = (
            "D'après build/version.json, un changement de version est inachevé, mais le cluster "
            "n'a plus aucun PostgreSQL. Ne continuez que s'il a été fini depuis, ou si ces données "
            f"sont perdues : sinon, « {upgrade.command} » le reprend."
        )
    return found


def set_aside(cluster: Cluster, kinds: Collection[Kind]) -> None:
    """Rename the records of operations that are over; the operator can put one back."""
    for kind in kinds:
        path = cluster.home.takeover if kind is Kind.TAKEOVER else cluster.home.upgrade
        old = path.replace(path.with_suffix(".ancien"))
        console.print(f"build/{path.name} ne décrit plus ce cluster : il devient {old.name}.")


def _judged(cluster: Cluster, verdict: Verdict) -> list[Kind]:
    """Return the kinds of the workstation's records that get this verdict."""
    found = {}
    # A record that cannot be read or checked gets no verdict, so it still blocks.
    with ignoring(CitadelleError):
        if takeover := dr_state.load(cluster.home):
            found[Kind.TAKEOVER] = records.of_takeover(cluster, takeover)
    with ignoring(CitadelleError):
        if change := upgrade_state.load(cluster.home):
            found[Kind.UPGRADE] = records.of_upgrade(cluster, change)
    return [kind for kind in found if found[kind] is verdict]


def needs_full_replacement(cluster: Cluster) -> bool:
    """Tell whether some nodes may have new ports or passwords while others have the old ones."""
    password = cluster.settings.etcd_root_password.reveal()
    old_password = private_files.old_passwords(cluster.home).get("ETCD_ROOT_PASSWORD", password)
    return old_password != password or _replacement(cluster) is not None


def _from_file(
    kind: Kind, read: Callable[[Cluster], Operation | None], cluster: Cluster
) -> Operation | None:
    """Read a marker on the workstation; a damaged one is reported, and must not stop `status`."""
    try:
        return read(cluster)
    except CitadelleError as error:
        return Operation(kind, "", str(error))


def _takeover(cluster: Cluster) -> Operation | None:
    if (takeover := dr_state.load(cluster.home)) is None:
        return None
    state, command = "sert", "invoke dr.failback"
    advice = f"« {command} » réintègre d'abord le centre perdu"
    if not takeover.finished:
        state, command = "prend le relais", f"invoke dr.promote --node {takeover.node}"
        advice = f"« {command} » reprend la promotion ; {advice}"
    message = f"{takeover.node} {state} sans {takeover.lost} depuis {takeover.started}.\n{advice}."
    return Operation(Kind.TAKEOVER, command, message)


def _upgrade(cluster: Cluster, *, only_between_versions: bool = False) -> Operation | None:
    change = upgrade_state.load(cluster.home)
    if change is None or (only_between_versions and change.stage not in (Stage.FORTH, Stage.BACK)):
        return None
    return Operation(Kind.UPGRADE, change.command, change.message)


def _rotation(cluster: Cluster) -> Operation | None:
    if cluster.home.departure.exists():
        command = "invoke rotate --departure"
        message = f"Le remplacement des secrets est inachevé : « {command} » le termine."
        return Operation(Kind.ROTATION, command, message)
    if not cluster.home.rotation.exists():
        return None
    command = "invoke rotate --passwords"
    message = f"Le remplacement des mots de passe est inachevé : « {command} » le termine."
    return Operation(Kind.ROTATION, command, message)


def _replacement(cluster: Cluster) -> Operation | None:
    """Return the replacement of every container, once its new values are those in force."""
    begun = compose.read_env(cluster.home.replacing)
    if not begun or begun != compose.read_env(cluster.home.compose_env):
        return None
    command = "invoke up"
    message = f"Le remplacement de tous les conteneurs est inachevé : « {command} » le termine."
    return Operation(Kind.REPLACEMENT, command, message)


def _maintenance(state: Maintenance | None) -> Operation | None:
    return Operation(Kind.MAINTENANCE, state.command, str(state)) if state else None


def _draining(cluster: Cluster, node: str) -> Maintenance | None:
    """Return the maintenance that keeps this node, or any node, stopped on a reachable machine."""
    try:
        state = maintenance_state.read(cluster)
    except CitadelleError:  # the step may be the repair that etcd needs
        return None
    drained = [one for one in state.nodes(cluster.topology) if node in ("", one)] if state else []
    return state if drained and not containers.unreachable(cluster, drained) else None


def _restore(record: restore_state.Record) -> Operation | None:
    if not record.stage:
        return None
    ways = {}
    if record.stage != restore_state.CANCELLING:
        ways[f"invoke restore {record.request}"] = "la termine"
    if record.stage != SETTLED:
        ways["invoke restore.cancel"] = "remet les données d'avant"
    advice = " ; ".join(f"« {command} » {effect}" for command, effect in ways.items())
    return Operation(Kind.RESTORE, next(iter(ways)), f"Une restauration est inachevée : {advice}.")


def _loads(cluster: Cluster, leader: str) -> Iterator[Operation]:
    """Yield the databases that are loaded, but not yet declared and open to their owner."""
    for name, arguments in load_state.unfinished(cluster.topology, leader).items():
        owner = cluster.settings.databases.get(name)
        if not (
            owner
            and accounts.was_opened(cluster.topology, leader, owner, load_state.STATUS_SECONDS)
        ):
            command = shlex.join(["invoke", *arguments])
            message = f"La base « {name} » est chargée, mais pas ouverte : « {command} » l'ouvre."
            yield Operation(Kind.LOAD, command, message)


def _swap(cluster: Cluster) -> Operation | None:
    """Return the restore of one database, whose copy is removed once the names are swapped."""
    name = cluster.topology.container(f"{cluster.topology.backup[0]}-{COPY}")
    for container in engine.containers.find(name):
        if " --base " in (request := container.labels.get("request", "")):
            command = f"invoke restore {request}"
            message = (
                f"La restauration d'une base est inachevée : « {command} » la termine ; "
                "« invoke restore.drop » l'abandonne."
            )
            return Operation(Kind.SWAP, command, message)
    return None

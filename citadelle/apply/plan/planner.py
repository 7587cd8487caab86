"""Build a cluster's current plan from its desired and observed states, and display it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from jinja2 import UndefinedError

from citadelle.apply.plan import desired
from citadelle.apply.plan.actions import NO_EFFECT, Action, Kind
from citadelle.apply.plan.desired import Desired
from citadelle.apply.plan.diff import plan
from citadelle.apply.plan.rollout import PENDING, Scope
from citadelle.apply.record import applied_inputs, conflicts
from citadelle.apply.record.change import Change
from citadelle.apply.state import observed, unlogged
from citadelle.apply.state.observed import Observed
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import console, plain
from citadelle.deploy import images
from citadelle.model.cluster import Cluster
from citadelle.model.drift import Drift
from citadelle.model.settings import FIELDS
from citadelle.model.topology.roles import COPY
from citadelle.observe.snapshot import Status

TITLES = {
    Kind.BUILD: "Construction",
    Kind.REPLACE_ALL: "Remplacement de tout à la fois",
    Kind.START: "Démarrage",
    Kind.ADD: "Ajout",
    Kind.MOVE: "Déplacement",
    Kind.REMOVE: "Suppression",
    Kind.DELIVER: "Livraison",
    Kind.SQL: "SQL",
    Kind.CONFIGURE: "Configuration",
    Kind.RELOAD: "Rechargement",
    Kind.RESTART: "Redémarrage",
    Kind.REPLACE: "Remplacement",
    Kind.SWITCHOVER: "Bascule",
    Kind.RESTART_PRIMARY: "Redémarrage du primaire sur place",
    Kind.REINDEX: "Réindexation",
    Kind.SYNCHRONOUS: "Réplica synchrone provisoire",
    Kind.STOP: "Arrêt",
    Kind.RESUME: "Relance",
}
# These kinds of action run for all their targets at once.
TOGETHER = (Kind.DELIVER, Kind.RELOAD)
ONLINE = (Kind.DELIVER, Kind.SQL, Kind.CONFIGURE, Kind.RELOAD)
# After these kinds of action, another node may be the primary.
CHANGE_PRIMARY = (Kind.SWITCHOVER, Kind.REPLACE_ALL)
SHOWN_TARGETS = 6


@dataclass(frozen=True)
class Plan:
    """The actions, and what they were computed from."""

    actions: Sequence[Action]
    desired: Desired
    observed: Observed
    # The warnings, in French, about disks too small for the WAL and checks that were not made.
    warnings: Sequence[str] = ()

    @property
    def changes(self) -> list[Action]:
        """The actions that change the cluster, as opposed to starting it or building images.

        The files of a restored copy do not count. Each command that restores one delivers them,
        even from a workstation whose declarations are outdated.
        """
        copies = {f"{node}-{COPY}" for node in self.desired.topology.backup}
        return [
            action
            for action in self.actions
            if action.kind not in (Kind.START, Kind.BUILD) and action.target not in copies
        ]

    @property
    def online(self) -> bool:
        """Whether the plan starts, stops and replaces no container."""
        return all(action.kind in ONLINE for action in self.actions)

    @property
    def serving(self) -> set[str]:
        """The serving containers, which a start must skip: they are replaced node by node."""
        health, topology = self.observed.health, self.desired.topology
        if not health.leader:
            return set()
        healthy = {name for name, state in health.containers.items() if state == "healthy"}
        streaming = {member.name for member in health.members if member.is_streaming}
        not_streaming = set(topology.pg) - streaming
        closed_pods = {f"{pooler}-net" for pooler in health.closed}
        working = (healthy - not_streaming - closed_pods) | {health.leader}
        serving = set()
        for container in topology.containers:
            pause_container = topology.services(container.node)[0]
            if container.name in working and pause_container in working:
                serving.add(container.name)
        return serving

    def of(self, *kinds: Kind) -> list[Action]:
        """Return the actions of some kinds."""
        return [action for action in self.actions if action.kind in kinds]


def make(cluster: Cluster, scope: Scope = PENDING, health: Status | None = None) -> Plan:
    """Observe the cluster, and return the plan that brings it to the desired state."""
    with ThreadPoolExecutor(1) as pool:
        observing = pool.submit(observed.observe, cluster, health)
        wanted = desired.of(cluster)
    seen = observing.result()
    if seen.edition != images.current_edition():
        wanted = desired.of(cluster, seen.edition)
    return Plan(plan(wanted, seen, scope), wanted, seen)


def with_causes(cluster: Cluster, found: Plan, scope: Scope = PENDING) -> Plan:
    """Return the plan with each action annotated with the variables of .env that cause it."""
    if not (found.actions and found.observed.record):
        return found
    causes: dict[str, tuple[Change, ...]] = {}
    for change in applied_inputs.changes(
        found.observed.record.inputs, applied_inputs.inputs(cluster)
    ):
        for name in _concerned(cluster, found, change):
            causes[name] = (*causes.get(name, ()), change)
    wanted = replace(found.desired, causes=causes)
    return Plan(plan(wanted, found.observed, scope), wanted, found.observed)


def with_unlogged(cluster: Cluster, original: Plan) -> Plan:
    """Return the plan in which each change of primary names the UNLOGGED tables at risk."""
    leader = original.observed.health.leader
    changes = original.of(*CHANGE_PRIMARY)
    if not (leader and changes):
        return original
    emptied = unlogged.announcement(cluster.topology, leader)
    if not emptied:
        return original
    actions = [
        replace(action, effect=f"{action.effect} ; {emptied}") if action in changes else action
        for action in original.actions
    ]
    return replace(original, actions=actions)


def _concerned(cluster: Cluster, found: Plan, change: Change) -> Iterator[str]:
    """Yield the containers whose files or definition would differ with the variable's old value."""
    if change.name not in FIELDS:
        return
    # An old value may be a secret's digest, or be invalid in combination with the new values.
    with ignoring(ValueError, LookupError, OSError, CitadelleError, UndefinedError):
        old = FIELDS[change.name].metadata["parse"](change.old)
        other = desired.of(
            cluster.with_settings(**{change.name.lower(): old}), found.observed.edition
        )
        yield from (
            name for name in found.desired.files if other.of(name) != found.desired.of(name)
        )


def pending(cluster: Cluster, health: Status) -> tuple[list[str], list[Drift]]:
    """Return French messages about pending changes and lost objects, and the catalog's drift."""
    if not health.leader:
        return [], []
    try:
        found = make(cluster, health=health)
    except (CitadelleError, OSError):  # as for a new node, which has no certificates yet
        return ["Des changements attendent peut-être : « invoke plan » le dit."], []
    notes, drift = [*found.observed.lost], [*found.observed.drift]
    if not (actions := found.changes):
        return notes, drift
    record = found.observed.record
    if conflicts.conflict(cluster, record):
        what = "Le cluster a été changé depuis un autre poste"
    elif record and record.inputs == applied_inputs.inputs(cluster):
        what = "Le cluster s'écarte de ce qui a été appliqué"
    else:
        what = "Des changements attendent"
    if not conflicts.conflict(cluster, record):
        concerned = {action.target.partition("-")[0] for action in actions}
        if nodes := ", ".join(node for node in cluster.topology.nodes if node in concerned):
            notes.append(f"Ces nœuds ne sont pas à jour : {nodes}. Lancez « invoke up ».")
    return [*notes, f"{what} ({quantity(len(actions), 'action')}) : « invoke plan »."], drift


def refuse_pending(cluster: Cluster, *, online: bool = False) -> None:
    """Raise CitadelleError if changes are pending, so that the caller does not apply them too.

    An ``online`` caller restarts nothing, so the restarts that an earlier one has left may wait,
    like the files that `up --without` has kept from a stopped node.
    """
    found = make(cluster)
    actions, record = found.changes, found.observed.record
    if actions and online and record and record.inputs == applied_inputs.inputs(cluster):
        blocking = (Kind.REPLACE_ALL, Kind.DELIVER, Kind.SQL, Kind.RELOAD)
        states = found.observed.health.containers
        stopped = {node for node in cluster.topology.nodes if states[node] != "healthy"}
        actions = [
            action
            for action in actions
            if action.kind in blocking and action.target.partition("-")[0] not in stopped
        ]
    if actions:
        raise CitadelleError(
            f"Des changements attendent ({targets(actions)}) : « invoke plan » les montre, "
            "« invoke up » les applique."
        )


def batches(actions: Sequence[Action]) -> list[list[Action]]:
    """Group the consecutive actions that run together, keeping their order."""
    found: list[list[Action]] = []
    for action in actions:
        if found and action.kind in TOGETHER and found[-1][0].kind is action.kind:
            found[-1].append(action)
        else:
            found.append([action])
    return found


def targets(actions: Sequence[Action]) -> str:
    """Return the targets of these actions, shortened to fit on a line."""
    names = [*dict.fromkeys(action.target for action in actions)]
    more = len(names) - SHOWN_TARGETS
    return ", ".join(names[:SHOWN_TARGETS]) + (f" et {quantity(more, 'autre')}" if more > 0 else "")


def show(actions: Sequence[Action]) -> None:
    """Print each step with its reason, its changed values and its effect on clients."""
    for number, batch in enumerate(batches(actions), 1):
        first = batch[0]
        reasons = dict.fromkeys(word for one in batch for word in one.reason.split(", "))
        effects = dict.fromkeys(one.effect for one in batch if one.effect != NO_EFFECT)
        lines = [
            f"Raison : {', '.join(reasons)}",
            *map(str, dict.fromkeys(change for one in batch for change in one.changes)),
            f"Pour les clients : {' ; '.join(effects) or NO_EFFECT}",
        ]
        mark = "[yellow]⚠[/] " if any(one.outage for one in batch) else ""
        console.print(f"{number:2}. {mark}[bold]{TITLES[first.kind]}[/] : {targets(batch)}")
        for line in lines:
            console.print(f"      {plain(line)}", soft_wrap=True)

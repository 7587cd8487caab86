"""Apply changes to a cluster: plan, act, observe, and plan again until nothing is left."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from citadelle import pki
from citadelle.apply import (
    applied,
    bootstrap,
    dispatch,
    finishing,
    ldap_check,
    libraries,
    plan_checks,
    readiness,
    rounds,
)
from citadelle.apply.degraded import access_changes, refusals, withdrawn_access
from citadelle.apply.dispatch import HEALTH_SECONDS
from citadelle.apply.maintenance import maintenance_plan
from citadelle.apply.nodes import disk_moves
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import diff, planner, wal_room
from citadelle.apply.plan.actions import Action, Kind
from citadelle.apply.plan.planner import Plan
from citadelle.apply.plan.rollout import PENDING, Scope
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import warn
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.deploy import reloadable
from citadelle.model.cluster import Cluster
from citadelle.model.problem import joined
from citadelle.observe import absence, operations, routes, status
from citadelle.observe.operations import dr_state
from citadelle.observe.snapshot import Status
from citadelle.pki.site import activation

# The most rounds of planning: a move, a start, the changes, then the restarts that only a reload
# reveals. A plan that is still not empty after them is stuck.
ROUNDS = 6
# These actions end a round: what follows them is planned again.
STARTS = (Kind.MOVE, Kind.START, Kind.ADD, Kind.REPLACE_ALL)
# The time allowed for a promotion once the leader lease has expired.
ELECTION_SECONDS = 10
# A callback that receives the plan before anything is touched, and raises to refuse it.
Approve = Callable[[Plan], None]


def require_rolling(plan: Plan) -> None:
    """Refuse a plan unless the cluster is healthy and can be changed one node at a time."""
    if plan.desired.topology.present(plan.observed.health.drained):
        raise CitadelleError(f"{plan.observed.health.maintenance}.")
    _refuse_outage(plan)
    if moves := plan.of(Kind.MOVE):
        raise CitadelleError(f"{moves[0].target} change de serveur : « invoke up » d'abord.")
    for action in plan.of(Kind.START, Kind.ADD):
        if not action.containers:
            raise CitadelleError(
                f"Cluster pas sain, rien de plus n'est touché : {action.target} : {action.reason}"
                " (« invoke up »)."
            )
    if plan.emptied:
        warn(f"{plan.emptied}.")


def _refuse_outage(plan: Plan) -> None:
    for action in plan.of(Kind.REPLACE_ALL):
        raise CitadelleError(
            f"Pas nœud par nœud : {action.reason}. « invoke up » l'applique, avec une coupure."
        )


def prepare(cluster: Cluster, scope: Scope = PENDING, *, strays: bool = False) -> Plan:
    """Compute and check the plan, touching nothing; raise CitadelleError if it must not run."""
    pki.require(cluster)
    if scope.node:
        bootstrap.require_known(cluster.topology, scope.node)
        if not cluster.topology.is_present(scope.node):
            raise refusals.error(
                cluster.topology, f"{scope.node} ne redémarre pas : « invoke status »"
            )
    plan = _plan(cluster, scope)
    applied.refuse_doubtful(cluster, plan.observed.record)
    if _in_maintenance(cluster, plan):
        return replace(plan, actions=[*maintenance_plan.repairs(plan.observed.health)])
    return plan_checks.checked(cluster, plan, scope, strays=strays)


def _in_maintenance(cluster: Cluster, plan: Plan) -> bool:
    """Tell whether drained nodes must stay stopped; a site takeover overrides a maintenance."""
    drained = cluster.topology.present(plan.observed.health.drained)
    return bool(drained) and dr_state.load(cluster.home) is None


def _plan(cluster: Cluster, scope: Scope) -> Plan:
    try:
        plan = planner.make(cluster, scope)
    except CitadelleError:
        engine.require()
        raise
    if not plan.observed.health.leader and any(not a.changes for a in plan.of(Kind.REPLACE_ALL)):
        # A switchover may be under way: once it has ended, no outage is needed.
        with ignoring(CitadelleError):
            readiness.wait_primary(cluster, cluster.settings.patroni_ttl + ELECTION_SECONDS)
        return planner.make(cluster, scope)
    return plan


def _begin(operation: OperationContext, scope: Scope, *, strays: bool) -> Plan:
    """Finish any interrupted disk move, then return the plan."""
    plan = prepare(operation.cluster, scope, strays=strays)
    if not plan.online and disk_moves.resume(operation.cluster, operation.steps):
        plan = prepare(operation.cluster, scope, strays=strays)
    if not plan.of(Kind.ADD):
        operations.check(operation.cluster, operations.Step.APPLY)
    operation.notes += [line for line in plan.warnings if line not in operation.notes]
    return plan


def run(
    operation: OperationContext,
    scope: Scope = PENDING,
    approve: Approve = require_rolling,
    *,
    strays: bool = False,
) -> Status | None:
    """Bring the cluster to its desired state; ``strays`` allows a node that is being removed.

    Return the final status, or None if further steps ran after it was observed.

    Raises:
        CitadelleError: before anything is touched if the plan is refused, or later with the step
            that failed. A new run continues from the state that it finds.
    """
    plan = _begin(operation, scope, strays=strays)
    if not _in_maintenance(operation.cluster, plan):
        _keep_substitute_standby(operation, plan)
        return _converge(operation, plan, scope, approve, strays=strays)
    approve(plan)
    for action in plan.actions:
        dispatch.act(operation, [action])
    machine = operation.cluster.topology.machine(plan.observed.health.drained[0]).name

    def problems() -> str | None:
        seen = status.health(operation.cluster)
        return joined(maintenance_plan.problems_elsewhere(seen, machine)) or None

    wait_until(
        problems,
        f"Cluster sain sans {machine}",
        HEALTH_SECONDS,
        f"{plan.observed.health.maintenance}.",
    )
    seen = status.observe(operation.cluster)
    if planner.make(operation.cluster, scope, seen).changes:
        raise CitadelleError(f"{seen.maintenance}. D'ici là, vos changements attendent.")
    operation.notes.append(f"{seen.maintenance}.")
    return seen


def _keep_substitute_standby(operation: OperationContext, plan: Plan) -> None:
    """Let a remote standby be synchronous again, if a drained machine has been turned off."""
    health = plan.observed.health
    if health.drained and not health.topology.absence.after_takeover:
        for action in maintenance_plan.repairs(health):
            dispatch.act(operation, [action])


def _converge(
    operation: OperationContext, plan: Plan, scope: Scope, approve: Approve, *, strays: bool
) -> Status | None:
    cluster = operation.cluster
    changed: dict[str, None] = {}
    new_directory = ldap_check.settings_changed(plan)
    for _ in range(ROUNDS):
        if not plan.actions:
            break
        if _needs_other_routes(plan):
            routes.require_open(cluster.topology)
        approve(plan)
        changed |= dict.fromkeys(one.name for action in plan.actions for one in action.changes)
        scope = rounds.carry_out(operation, plan, scope)
        plan = _plan(cluster, scope)
        if plan.of(Kind.START):  # a container that was just added may still be starting
            with ignoring(CitadelleError):
                readiness.wait_healthy(cluster, HEALTH_SECONDS)
            plan = _plan(cluster, scope)
        if scope.node:  # a standby cannot lower a parameter before its primary does
            break
        plan_checks.check_declared(cluster, plan)
    else:
        raise CitadelleError(
            f"Appliqué, et toujours pas en vigueur ({planner.targets(plan.actions)}) : « invoke "
            "plan » dit quoi, « invoke logs » pourquoi."
        )
    finishing.show_in_force(plan, changed)
    if new_directory and not scope.node:
        with operation.steps.step("Annuaire joint depuis chaque PostgreSQL"):
            ldap_check.confirm(cluster, plan)
    seen = finishing.finish(operation, plan)
    everywhere = not (plan.actions or scope.node or cluster.topology.absence.names)
    if everywhere and activation.advance(cluster):
        return run(operation, approve=approve, strays=strays)
    return seen


def _needs_other_routes(plan: Plan) -> bool:
    """Tell whether the plan's next steps stop a PostgreSQL node or a HAProxy, or promote a node."""
    topology = plan.desired.topology
    if any(not action.containers for action in plan.of(*STARTS)):
        return False
    routed = (*topology.pg, *topology.haproxy)
    return any(action.target in routed for action in plan.of(*dispatch.RESTARTS))


def apply_online(operation: OperationContext, *, certificates: bool = False) -> None:
    """Apply only the changes that need no restart, even if the cluster is not healthy.

    With ``certificates``, only deliver and reload the certificates.
    """
    cluster = operation.cluster
    # A certificate that awaits the site's CA must not block the renewal of the cluster's own.
    (pki.require_own if certificates else pki.require)(cluster)
    plan = _plan(cluster, PENDING)
    refusals.check(cluster, plan)
    _refuse_outage(plan)
    health = plan.observed.health
    for machine in health.silent.keys() - cluster.topology.absence.silent.keys():
        raise CitadelleError(f"{health.silent[machine]}\nRelancée, la commande se passe d'elle.")
    if not (pause_container := plan.observed.containers.get(f"{health.leader}-net")):
        raise CitadelleError("Aucun primaire : « invoke up » démarre le cluster avec ces fichiers.")
    actions = _certificates(plan) if certificates else plan.of(Kind.DELIVER, Kind.SQL, Kind.RELOAD)
    if not certificates:  # no disk moves here, but new WAL limits would be delivered
        wal_room.check(cluster, replace(plan.observed, moves=()))
        libraries.refuse_pending(cluster, plan.observed.record)
        access_changes.withdraw(cluster, plan)
    applied.record(cluster, applied.CERTIFICATES if certificates else "")
    # The expiry alert must still fire for the absent nodes.
    renewed = reloadable.is_leaf if cluster.topology.absence.names else _renewed
    only = renewed if certificates else None
    # Deliver with the running image: newer images may not be built yet.
    dispatch.perform(
        operation, actions, partial(dispatch.deliver_files, operation, pause_container.image, only)
    )
    if health.leader and plan.online and not certificates:
        withdrawn_access.refuse_remembered(cluster, health.leader)
    warn(*absence.notes(cluster.topology))


def _renewed(path: str) -> bool:
    return reloadable.is_leaf(path) or path == reloadable.EXPIRY_RULES


def _certificates(plan: Plan) -> list[Action]:
    """Return the deliveries and reloads of leaf certificates; CitadelleError if they need more."""
    authority = any(path.startswith("tls/ca-") for a in plan.of(Kind.DELIVER) for path in a.files)
    if authority or not all(one.definition for one in plan.observed.containers.values()):
        raise CitadelleError(
            "Une autorité, un nœud ou une version attend : « invoke up » l'applique, et les "
            "certificats avec."
        )
    # Include the containers that await replacement, since it may not come soon.
    reloads = diff.reloads(plan.desired, plan.observed, replacing=False)
    return [
        replace(action, files=paths)
        for action in (*plan.of(Kind.DELIVER), *reloads)
        if (paths := tuple(filter(_renewed, action.files)))
    ]

"""Apply changes to a cluster: plan, act, observe, and plan again until nothing is left.

`run` is the whole sequence, which `up`, `roll` and `update` follow:

1. `prepare` compares the desired state with the observed one (plan/), and refuses a plan that must
   not run (checks/). `invoke plan` stops there.
2. The caller approves the plan, and one round carries it out (rounds.py).
3. The cluster is planned again. Steps 2 and 3 repeat until the plan is empty.
4. The last checks show that the cluster serves its clients (finishing.py).

A first start is no different: its plan has one action, which starts everything (startup.py).
An interrupted change keeps no list of remaining steps: the next run plans from what it observes.
`apply_online` is a shorter path for the commands that restart nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from citadelle import pki
from citadelle.apply import dispatch, finishing, rounds, startup
from citadelle.apply.checks import ldap_check, libraries, plan_checks, refusals
from citadelle.apply.components import installation, lifecycle, readiness
from citadelle.apply.degraded import access_changes, withdrawn_access
from citadelle.apply.dispatch import HEALTH_SECONDS
from citadelle.apply.nodes import disk_moves
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import diff, maintenance_plan, planner, reindexing, wal_room
from citadelle.apply.plan.actions import Action, Kind
from citadelle.apply.plan.planner import Plan
from citadelle.apply.plan.rollout import PENDING, Scope
from citadelle.apply.record import applied_inputs, doubtful_values, recording
from citadelle.apply.state import unlogged
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import warn
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, postgres
from citadelle.deploy import reloadable
from citadelle.model.cluster import Cluster
from citadelle.model.finding import joined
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
    for action in plan.actions:
        if action.needs_consent:
            raise CitadelleError(
                f"Ce qui attend coupe des applications ({action.reason}) : {action.effect}. "
                "« invoke up » l'applique après confirmation ; aucun nœud n'a été touché."
            )
    if moves := plan.of(Kind.MOVE):
        raise CitadelleError(f"{moves[0].target} change de serveur : « invoke up » d'abord.")
    for action in plan.of(Kind.START, Kind.ADD):
        if not action.containers:
            raise CitadelleError(
                f"Cluster pas sain, rien de plus n'est touché : {action.target} : {action.reason}"
                " (« invoke up »)."
            )


def check_unlogged(operation: OperationContext, plan: Plan) -> None:
    """Refuse a plan that would lose the rows of UNLOGGED tables."""
    if plan.of(*planner.CHANGE_PRIMARY):
        leader = plan.observed.health.leader
        unlogged.check(operation.cluster, leader, accepted=operation.discard_unlogged)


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
    cluster = operation.cluster
    plan = _begin(operation, scope, strays=strays)
    if _in_maintenance(cluster, plan):
        return _repair_during_maintenance(operation, plan, scope, approve)
    _keep_substitute_standby(operation, plan)

    try:
        last_plan = _converge(operation, plan, scope, approve)
    except startup.RefusedAtStartError:
        # No further round runs, but a cluster that serves needs its first backup.
        finishing.finish(operation, _plan(cluster, scope))
        raise
    status_after = finishing.finish(operation, last_plan)

    # A certificate of the site's CA enters service in stages, and each stage is a change that
    # every node must have applied before the next one.
    applied_everywhere = not (last_plan.actions or scope.node or cluster.topology.absence.names)
    if applied_everywhere and activation.advance(cluster):
        return run(operation, approve=approve, strays=strays)
    return status_after


def prepare(cluster: Cluster, scope: Scope = PENDING, *, strays: bool = False) -> Plan:
    """Compute and check the plan, touching nothing; raise CitadelleError if it must not run."""
    pki.require(cluster)
    if scope.node:
        lifecycle.require_known(cluster.topology, scope.node)
        if not cluster.topology.is_present(scope.node):
            raise refusals.error(
                cluster.topology, f"{scope.node} ne redémarre pas : « invoke status »"
            )
    plan = _plan(cluster, scope)
    doubtful_values.refuse_doubtful(cluster, plan.observed.record)
    if _in_maintenance(cluster, plan):
        return replace(plan, actions=[*maintenance_plan.repairs(plan.observed.health)])
    return plan_checks.checked(cluster, plan, scope, strays=strays)


def _begin(operation: OperationContext, scope: Scope, *, strays: bool) -> Plan:
    """Finish any interrupted disk move, then return the plan."""
    cluster = operation.cluster
    plan = prepare(cluster, scope, strays=strays)
    if not plan.online and disk_moves.resume(cluster, operation.steps):
        plan = prepare(cluster, scope, strays=strays)
    if not plan.of(Kind.ADD):
        operations.check(cluster, operations.Step.APPLY)
    operation.notes += [line for line in plan.warnings if line not in operation.notes]
    return plan


def _converge(operation: OperationContext, plan: Plan, scope: Scope, approve: Approve) -> Plan:
    """Carry out rounds until nothing is left, or one round for one node; return the last plan."""
    cluster = operation.cluster
    changed_names: list[str] = []
    ldap_changed = ldap_check.settings_changed(plan)
    for _ in range(ROUNDS):
        if not plan.actions:
            break
        if _needs_other_routes(plan):
            routes.require_open(cluster.topology)
        check_unlogged(operation, plan)
        plan = _approved(operation, plan, approve)
        changed_names += [change.name for action in plan.actions for change in action.changes]
        scope = rounds.carry_out(operation, plan, scope)
        plan = _plan_again(cluster, scope)
        if scope.node:  # a standby cannot lower a parameter before its primary does
            break
        plan_checks.check_declared(cluster, plan)
    else:
        raise CitadelleError(
            f"Appliqué, et toujours pas en vigueur ({planner.targets(plan.actions)}) : « invoke "
            "plan » dit quoi, « invoke logs » pourquoi."
        )
    finishing.show_in_force(plan, changed_names)
    if ldap_changed and not scope.node:
        with operation.steps.step("Annuaire joint depuis chaque PostgreSQL"):
            ldap_check.confirm(cluster, plan)
    return plan


def _approved(operation: OperationContext, plan: Plan, approve: Approve) -> Plan:
    """Have a plan approved; and again if its new image, once built, needs indexes rebuilt."""
    approve(plan)
    if plan.of(Kind.REINDEX) or not reindexing.has_new_image(plan):
        return plan
    installation.build_images(operation.cluster, operation.steps)
    plan = reindexing.added(plan)
    if plan.of(Kind.REINDEX):
        approve(plan)
    return plan


def _plan(cluster: Cluster, scope: Scope) -> Plan:
    """Observe the cluster and return its plan, without checking it."""
    try:
        plan = planner.make(cluster, scope)
    except CitadelleError:
        engine.require()  # if the engine is the cause, its own error says more
        raise
    outage_without_change = any(not action.changes for action in plan.of(Kind.REPLACE_ALL))
    if outage_without_change and not plan.observed.health.leader:
        # A switchover may be under way: once it has ended, no outage is needed.
        with ignoring(CitadelleError):
            readiness.wait_primary(cluster, cluster.settings.patroni_ttl + ELECTION_SECONDS)
        return planner.make(cluster, scope)
    return plan


def _plan_again(cluster: Cluster, scope: Scope) -> Plan:
    """Return the plan that follows a round."""
    plan = _plan(cluster, scope)
    if not plan.of(Kind.START):
        return plan
    # A container that was just added may still be starting.
    with ignoring(CitadelleError):
        readiness.wait_healthy(cluster, HEALTH_SECONDS)
    return _plan(cluster, scope)


def _needs_other_routes(plan: Plan) -> bool:
    """Tell whether the plan's next steps stop a PostgreSQL node or a HAProxy, or promote a node."""
    topology = plan.desired.topology
    if any(not action.containers for action in plan.of(*STARTS)):
        return False
    routed = (*topology.pg, *topology.haproxy)
    return any(action.target in routed for action in plan.of(*dispatch.RESTARTS))


def _in_maintenance(cluster: Cluster, plan: Plan) -> bool:
    """Tell whether drained nodes must stay stopped; a site takeover overrides a maintenance."""
    drained = cluster.topology.present(plan.observed.health.drained)
    return bool(drained) and dr_state.load(cluster.home) is None


def _repair_during_maintenance(
    operation: OperationContext, plan: Plan, scope: Scope, approve: Approve
) -> Status:
    """Repair the nodes that are not drained; raise CitadelleError if changes have to wait."""
    cluster, health = operation.cluster, plan.observed.health
    approve(plan)
    for action in plan.actions:
        dispatch.act(operation, [action])
    machine = cluster.topology.machine(health.drained[0]).name

    def problems() -> str | None:
        elsewhere = maintenance_plan.problems_elsewhere(status.health(cluster), machine)
        return joined(elsewhere) or None

    wait_until(problems, f"Cluster sain sans {machine}", HEALTH_SECONDS, f"{health.maintenance}.")
    status_after = status.observe(cluster)
    if planner.make(cluster, scope, status_after).changes:
        raise CitadelleError(f"{status_after.maintenance}. D'ici là, vos changements attendent.")
    operation.notes.append(f"{status_after.maintenance}.")
    return status_after


def _keep_substitute_standby(operation: OperationContext, plan: Plan) -> None:
    """Let a remote standby be synchronous again, if a drained machine has been turned off."""
    health = plan.observed.health
    if health.drained and not health.topology.absence.after_takeover:
        for action in maintenance_plan.repairs(health):
            dispatch.act(operation, [action])


def _refuse_outage(plan: Plan) -> None:
    """Refuse a plan that replaces every container at once."""
    if replacements := plan.of(Kind.REPLACE_ALL):
        raise CitadelleError(
            f"Pas nœud par nœud : {replacements[0].reason}. « invoke up » l'applique, avec une "
            "coupure."
        )


def apply_online(operation: OperationContext, *, certificates: bool = False) -> None:
    """Apply only the changes that need no restart, even if the cluster is not healthy.

    With ``certificates``, only deliver and reload the certificates.
    """
    cluster = operation.cluster
    if certificates:
        # A certificate that awaits the site's CA must not block the renewal of the cluster's own.
        pki.require_own(cluster)
    else:
        pki.require(cluster)
    plan = _plan(cluster, PENDING)
    refusals.check(cluster, plan)
    _refuse_outage(plan)
    health = plan.observed.health
    newly_silent = list(health.silent.keys() - cluster.topology.absence.silent.keys())
    if newly_silent:
        reason = health.silent[newly_silent[0]]
        raise CitadelleError(f"{reason}\nRelancée, la commande se passe d'elle.")
    pause_container = plan.observed.containers.get(f"{health.leader}-net")
    if not pause_container:
        raise CitadelleError("Aucun primaire : « invoke up » démarre le cluster avec ces fichiers.")
    # Deliver with the running image: newer images may not be built yet.
    with postgres.many_queries(cluster.topology):
        if certificates:
            _renew_certificates(operation, plan, pause_container.image)
        else:
            _apply_without_restart(operation, plan, pause_container.image)
    warn(*absence.notes(cluster.topology))


def _apply_without_restart(operation: OperationContext, plan: Plan, image: str) -> None:
    """Carry out a plan's deliveries, SQL and reloads, and leave its other actions pending."""
    cluster, leader = operation.cluster, plan.observed.health.leader
    # No disk moves here, but new WAL limits would be delivered.
    wal_room.check(cluster, replace(plan.observed, moves=()))
    libraries.refuse_pending(cluster, plan.observed.record)
    access_changes.withdraw(cluster, plan)
    recording.record(cluster)
    actions = plan.of(Kind.DELIVER, Kind.SQL, Kind.RELOAD)
    dispatch.perform(operation, actions, partial(dispatch.deliver_files, operation, image, None))
    if leader and plan.online:
        withdrawn_access.refuse_remembered(cluster, leader)


def _renew_certificates(operation: OperationContext, plan: Plan, image: str) -> None:
    """Deliver and reload the leaf certificates, and leave every other change pending."""
    cluster = operation.cluster
    actions = _certificate_actions(plan)
    recording.record(cluster, applied_inputs.CERTIFICATES)
    # The expiry alert must still fire for the absent nodes, so its rules then stay as they are.
    only = reloadable.is_leaf if cluster.topology.absence.names else _is_renewed
    dispatch.perform(operation, actions, partial(dispatch.deliver_files, operation, image, only))


def _is_renewed(path: str) -> bool:
    """Tell whether a renewal of the leaf certificates changes this file."""
    return reloadable.is_leaf(path) or path == reloadable.EXPIRY_RULES


def _certificate_actions(plan: Plan) -> list[Action]:
    """Return the deliveries and reloads of leaf certificates; CitadelleError if they need more."""
    deliveries = plan.of(Kind.DELIVER)
    paths = [path for delivery in deliveries for path in delivery.files]
    if any(path.startswith("tls/ca-") for path in paths):
        raise CitadelleError(
            "Une autorité ou un nœud attend : « invoke up » l'applique, et les certificats avec."
        )
    # Include the containers that await replacement, since it may not come soon.
    reloads = diff.reloads(plan.desired, plan.observed, replacing=False)
    actions = []
    for action in (*deliveries, *reloads):
        renewed = tuple(path for path in action.files if _is_renewed(path))
        if renewed:
            actions.append(replace(action, files=renewed))
    return actions

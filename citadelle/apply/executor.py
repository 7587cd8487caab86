"""Apply changes to a cluster: plan, act, observe, and plan again until nothing is left."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial

from citadelle import pki
from citadelle.apply import (
    applied,
    backup_key,
    bootstrap,
    dispatch,
    ldap_check,
    libraries,
    readiness,
)
from citadelle.apply.degraded import refusals, withdrawn_access
from citadelle.apply.dispatch import HEALTH_SECONDS
from citadelle.apply.maintenance import maintenance, maintenance_plan
from citadelle.apply.nodes import disk_moves, etcd_member, join, node_moves
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import diff, engine_limits, planner, rollout, wal_room
from citadelle.apply.plan.actions import Action, Kind
from citadelle.apply.plan.planner import Plan
from citadelle.apply.plan.rollout import PENDING, Scope
from citadelle.backup import backups
from citadelle.base import files
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console, plain, warn
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, etcd_users
from citadelle.databases import access, collations, declared, extensions
from citadelle.deploy import compose, images, reloadable, site_authorities, validate
from citadelle.deploy.disk_checks import check as check_disks
from citadelle.deploy.images import freshness
from citadelle.machines import dns, pooled_path, preflight
from citadelle.model.cluster import Cluster
from citadelle.model.problem import joined
from citadelle.model.validation import catalog_rules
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
    return _checked(cluster, plan, scope, strays=strays)


def _in_maintenance(cluster: Cluster, plan: Plan) -> bool:
    """Tell whether drained nodes must stay stopped; a site takeover overrides a maintenance."""
    drained = cluster.topology.present(plan.observed.health.drained)
    return bool(drained) and dr_state.load(cluster.home) is None


def _checked(cluster: Cluster, plan: Plan, scope: Scope, *, strays: bool) -> Plan:
    refusals.check(cluster, plan)
    if not strays:
        preflight.refuse_undeclared_nodes(cluster)
    backup_key.check_plan(cluster, plan)
    if not plan.online:
        preflight.check(cluster, may_move=True)
        dns.check(cluster)
        check_disks(cluster)
        engine_limits.check(plan.desired, plan.observed)
        if record := plan.observed.record:
            pooled_path.check(cluster.topology, record.inputs)
    if plan.actions and not (plan.online and plan.observed.record):
        applied.refuse_older(cluster)
    elif plan.actions and (problem := applied.conflict(cluster, plan.observed.record)):
        raise CitadelleError(problem)
    _check_declared(cluster, plan)
    _check_authorities(cluster, plan)
    libraries.check_settings(cluster, plan.observed.record)
    warnings = wal_room.check(cluster, plan.observed)
    if ldap_check.settings_changed(plan):
        ldap_check.check(cluster, plan)
    behind = any(rollout.new_image(plan.desired, plan.observed, node) for node in cluster.pg)
    if scope.node in cluster.pgbouncer and behind:
        # PgBouncer relies on PostgreSQL's image to reset its sessions (docker/pgbouncer/image.ini).
        raise CitadelleError("Les PostgreSQL ont une image plus ancienne : « invoke up » d'abord.")
    explained = planner.with_unlogged(cluster, planner.with_causes(cluster, plan, scope))
    return replace(explained, warnings=warnings)


def _check_authorities(cluster: Cluster, plan: Plan) -> None:
    """Refuse a new CA file that cannot work; `status` reports one that is already in service."""
    for variable, problem in site_authorities.problems(cluster).items():
        new = any(site_authorities.FILES[variable][0] in one.files for one in plan.of(Kind.DELIVER))
        if new if plan.observed.record else not preflight.nodes_with_data(cluster):
            raise CitadelleError(problem)


def _check_declared(cluster: Cluster, plan: Plan) -> None:
    for problem in catalog_rules.too_many(cluster.settings):
        # A first start would create every database; on a running cluster, `declared.check` decides.
        if not plan.online and not preflight.nodes_with_data(cluster):
            raise CitadelleError(problem)
    for problem in plan.observed.unstartable:
        raise CitadelleError(problem)
    if plan.observed.declarations and (leader := plan.observed.health.leader):
        new = rollout.new_image(plan.desired, plan.observed, leader)
        declared.check(cluster.topology, leader, new_image=bool(new))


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
        scope = _carry_out(operation, plan, scope)
        plan = _plan(cluster, scope)
        if plan.of(Kind.START):  # a container that was just added may still be starting
            with ignoring(CitadelleError):
                readiness.wait_healthy(cluster, HEALTH_SECONDS)
            plan = _plan(cluster, scope)
        if scope.node:  # a standby cannot lower a parameter before its primary does
            break
        _check_declared(cluster, plan)
    else:
        raise CitadelleError(
            f"Appliqué, et toujours pas en vigueur ({planner.targets(plan.actions)}) : « invoke "
            "plan » dit quoi, « invoke logs » pourquoi."
        )
    _show_in_force(plan, changed)
    if new_directory and not scope.node:
        with operation.steps.step("Annuaire joint depuis chaque PostgreSQL"):
            ldap_check.confirm(cluster, plan)
    seen = _finish(operation, plan)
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


def _finish(operation: OperationContext, plan: Plan) -> Status | None:
    """Check that the cluster serves, then see to backups, collations and etcd's leader."""
    cluster, steps, health = operation.cluster, operation.steps, plan.observed.health
    if left := [*rollout.actions(plan.desired, plan.observed, PENDING)]:
        operation.notes.append(f"Attendent encore : {planner.targets(left)} (« invoke up »).")
    operation.notes += plan.observed.lost
    if not applied.conflict(cluster, plan.observed.record):
        applied.record(cluster)
    if not left and compose.read_env(cluster.home.compose_env) != plan.desired.environment:
        compose.write(cluster)  # another workstation applied these files
    operation.drift = plan.observed.drift
    refused = access.application_refusal(cluster.settings, plan.observed.refusals)
    trouble = refused or (health.application_trouble.reason if health.application_trouble else "")
    with steps.step(readiness.probe_title(trouble)), ThreadPoolExecutor() as pool:
        # Collations are only checked once every PostgreSQL node has the same libraries.
        mixed = any(action.target in cluster.pg for action in left)
        stale = (
            None
            if mixed
            else pool.submit(collations.may_be_outdated, collations.on_primary(cluster))
        )
        state = pool.submit(status.observe, cluster, health)
        tidied = pool.submit(disk_moves.clean_up, cluster)
        etcd_users.ensure_auth(cluster)
        _release_access(cluster, plan)
        readiness.wait_endpoints(cluster, trouble)
    tidied.result()
    freshness.cache_dates(cluster.home, health.running)
    done, saved = len(steps.durations), state.result().saved
    if not mixed and not (
        saved and saved.backups and saved.backups[-1].version == cluster.settings.pg_major
    ):
        backups.open_repository(cluster, steps)
        backups.ensure_first(cluster, steps)
    if stale and stale.result():
        collations.ensure(collations.on_primary(cluster), steps)
    maintenance.end_if_replaced(operation, health.maintenance)
    if health.better_etcd_leader:
        etcd_member.place_leader(cluster, steps)
    if not left:
        readiness.wait_vip(cluster, steps)
    return state.result() if len(steps.durations) == done else None


def _changes_access(plan: Plan) -> bool:
    """Tell whether a node has yet to get or to load its access rules."""
    rules = withdrawn_access.FILES.values()
    return any(path in rules for action in plan.actions for path in action.files)


def _withdraw_access(cluster: Cluster, plan: Plan) -> None:
    """Before new access rules replace the former ones, restrict the absent nodes as well."""
    if (leader := plan.observed.health.leader) and _changes_access(plan):
        withdrawn_access.remember_rules(cluster, {f for one in plan.actions for f in one.files})
        former = withdrawn_access.delivered_rules(cluster)
        withdrawn_access.refuse_on_absent(cluster, leader, former)


def _release_access(cluster: Cluster, plan: Plan) -> None:
    if (leader := plan.observed.health.leader) and not _changes_access(plan):
        withdrawn_access.refuse_remembered(cluster, leader)
        withdrawn_access.release(cluster.topology, leader)


def _show_in_force(plan: Plan, names: Iterable[str]) -> None:
    """Print the value in force on each node, for the names that are PostgreSQL parameters."""
    for name in names:
        nodes: dict[str, list[str]] = {}
        for node, server in plan.observed.servers.items():
            if name in server.settings:
                nodes.setdefault(server.settings[name].shown, []).append(node)
        for value, having in nodes.items():
            console.print(plain(f"  En vigueur : {name} = {value} ({', '.join(having)})"))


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
        _withdraw_access(cluster, plan)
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


def _carry_out(operation: OperationContext, plan: Plan, scope: Scope) -> Scope:
    """Carry out a plan, or only its start step; return the scope of the next round."""
    cluster, steps = operation.cluster, operation.steps
    if plan.of(Kind.MOVE):
        operations.check(cluster, operations.Step.APPLY)
        bootstrap.ensure_images(cluster, steps)
        node_moves.run(cluster, steps)
        return scope
    _require_libraries(operation, plan)
    _withdraw_access(cluster, plan)
    if everything := plan.of(Kind.REPLACE_ALL):
        if everything[0].changes:
            # Leave a marker: after compose.env is rewritten, nothing else shows that the old and
            # the new containers are incompatible.
            bootstrap.ensure_images(cluster, steps)
            files.replace(
                cluster.home.replacing, compose.env_file(compose.wanted(cluster)).encode()
            )
        steps.durations += bootstrap.up(cluster).durations
        return scope
    moving = {move.node for move in plan.observed.moves if not scope.node}
    full = {*disk_moves.on_full_disk(cluster, moving)}
    if full or any(not action.containers for action in plan.of(Kind.START, Kind.ADD)):
        if new := join.joining_nodes(cluster):
            join.add(cluster, new, steps)
            return replace(scope, balancers_first=True)
        spare = _serving(plan) - (full - {plan.observed.health.leader})
        steps.durations += bootstrap.up(cluster, spare).durations
        return scope
    if not plan.online or plan.observed.edition != images.current_edition():
        bootstrap.ensure_images(cluster, steps)
    _validate(operation, plan)
    applied.record(cluster)
    compose.write(cluster)
    if not plan.online:
        disk_moves.move_stopped(cluster, steps)
    image = images.name(cluster.topology, "pod")
    dispatch.perform(
        operation, plan.actions, partial(dispatch.deliver_files, operation, image, None)
    )
    return replace(scope, force=False)


def _require_libraries(operation: OperationContext, plan: Plan) -> None:
    """Refuse new images on which a database would lose an extension, and libraries that fail."""
    topology, leader = operation.cluster.topology, plan.observed.health.leader
    starts = plan.of(Kind.START, Kind.ADD, Kind.REPLACE_ALL)
    if starts and libraries.changed(operation.cluster, plan.observed.record):
        # A start only validates PostgreSQL's files once it has replaced the other containers.
        bootstrap.ensure_images(operation.cluster, operation.steps)
        validate.settings(operation.cluster)
    if leader and rollout.new_image(plan.desired, plan.observed, leader):
        bootstrap.build_images(operation.cluster, operation.steps)
        extensions.require_libraries(topology, leader, topology)
        libraries.check_new_image(operation.cluster, plan, leader)


def _serving(plan: Plan) -> set[str]:
    """Return the serving containers, which a start must skip: they are replaced node by node."""
    health, topology = plan.observed.health, plan.desired.topology
    if not health.leader:
        return set()
    well = {name for name, word in health.containers.items() if word == "healthy"}
    well -= {*topology.pg} - {m.name for m in health.members if m.is_streaming}
    well -= {f"{pooler}-net" for pooler in health.closed}
    well |= {health.leader}
    return {c.name for c in topology.containers if {c.name, topology.services(c.node)[0]} <= well}


def _validate(operation: OperationContext, plan: Plan) -> None:
    """Validate the new configurations with HAProxy, Patroni and PostgreSQL before any delivery."""
    cluster, delivered = operation.cluster, plan.of(Kind.DELIVER)

    def having(*paths: str) -> list[str]:
        return [action.target for action in delivered if {*paths} & {*action.files}]

    proxies, nodes = having("haproxy.cfg", "cancel.lua", "checks.lua"), having("patroni.yml")
    if proxies or nodes or having(reloadable.PARAMETERS):
        with operation.steps.step("Configurations validées"):
            validate.proxies(cluster, proxies)
            if nodes:
                validate.patroni(cluster, nodes)
            elif having(reloadable.PARAMETERS):
                validate.settings(cluster)

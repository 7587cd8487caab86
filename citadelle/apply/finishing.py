"""End a change: show the new values, check that the cluster serves, and tidy up."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor

from citadelle import pki
from citadelle.apply.components import etcd_member, readiness, withdrawn_sessions
from citadelle.apply.degraded import access_changes
from citadelle.apply.nodes import disk_moves, node_maintenance
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import planner, rollout
from citadelle.apply.plan.actions import Action
from citadelle.apply.plan.planner import Plan
from citadelle.apply.plan.rollout import PENDING
from citadelle.apply.record import conflicts, recording
from citadelle.backup import backups
from citadelle.base.progress import Steps, console, plain, warn
from citadelle.clients import etcd_users, postgres
from citadelle.databases import access, collations
from citadelle.deploy import compose
from citadelle.deploy.images import freshness
from citadelle.model.cluster import Cluster
from citadelle.observe import absence, show, status
from citadelle.observe.snapshot import Status


def show_in_force(plan: Plan, names: Iterable[str]) -> None:
    """Print the value in force on each node, for the names that are PostgreSQL parameters."""
    for name in dict.fromkeys(names):
        nodes_by_value: dict[str, list[str]] = {}
        for node, server in plan.observed.servers.items():
            if name in server.settings:
                nodes_by_value.setdefault(server.settings[name].shown, []).append(node)
        for value, nodes in nodes_by_value.items():
            console.print(plain(f"  En vigueur : {name} = {value} ({', '.join(nodes)})"))


def finish(operation: OperationContext, plan: Plan) -> Status | None:
    """Check that the cluster serves, then see to collations, backups and etcd's leader.

    Return the status, or None if a step that ran after it was observed has made it outdated.
    """
    cluster, steps, health = operation.cluster, operation.steps, plan.observed.health
    pending = list(rollout.actions(plan.desired, plan.observed, PENDING))
    _record_outcome(operation, plan, pending)
    # Collations and backups are only seen to once every PostgreSQL node has the same libraries.
    postgres_is_current = not any(action.target in cluster.pg for action in pending)

    trouble = _application_trouble(cluster, plan)
    outdated_collations = None
    with (
        steps.step(readiness.probe_title(trouble)),
        postgres.many_queries(cluster.topology),
        ThreadPoolExecutor() as pool,
    ):
        if postgres_is_current:
            on_primary = collations.on_primary(cluster)
            outdated_collations = pool.submit(collations.may_be_outdated, on_primary)
        observing = pool.submit(status.observe, cluster, health)
        cleaning = pool.submit(disk_moves.clean_up, cluster)
        etcd_users.ensure_auth(cluster)
        access_changes.release(cluster, plan)
        readiness.wait_endpoints(cluster, trouble)
        # A start, or an interrupted change, may have withdrawn access and ended nothing.
        if health.leader:
            withdrawn_sessions.end(cluster.topology, health.leader)
    cleaning.result()  # this raises its error, if it had one
    freshness.cache_dates(cluster.home, health.running)
    steps_before = len(steps.durations)
    observed_status = observing.result()

    if outdated_collations and outdated_collations.result():
        collations.ensure(collations.on_primary(cluster), steps)
    if postgres_is_current and not _has_current_backup(cluster, observed_status):
        backups.open_repository(cluster, steps)
        backups.ensure_first(cluster, steps)
    node_maintenance.end_if_replaced(operation, health.maintenance)
    if health.better_etcd_leader:
        etcd_member.place_leader(cluster, steps)
    if not pending:
        readiness.wait_vip(cluster, steps)
    return observed_status if len(steps.durations) == steps_before else None


def _record_outcome(operation: OperationContext, plan: Plan, pending: Sequence[Action]) -> None:
    """Record what is applied, and note for the operator what is pending, lost or changed."""
    cluster = operation.cluster
    if pending:
        operation.notes.append(f"Attendent encore : {planner.targets(pending)} (« invoke up »).")
    operation.notes += plan.observed.lost
    if not conflicts.conflict(cluster, plan.observed.record):
        recording.record(cluster)
    if not pending and compose.read_env(cluster.home.compose_env) != plan.desired.environment:
        compose.write(cluster)  # another workstation applied these files
    operation.drift = plan.observed.drift


def _application_trouble(cluster: Cluster, plan: Plan) -> str:
    """Return why the application's account cannot try the endpoints, or an empty string."""
    if refusal := access.application_refusal(cluster.settings, plan.observed.refusals):
        return refusal
    trouble = plan.observed.health.application_trouble
    return trouble.reason if trouble else ""


def _has_current_backup(cluster: Cluster, observed_status: Status) -> bool:
    """Tell whether the latest backup is of the major version of PostgreSQL that is declared."""
    repository = observed_status.saved
    if not (repository and repository.backups):
        return False
    return repository.backups[-1].version == cluster.settings.pg_major


def show_summary(cluster: Cluster, steps: Steps, seen: Status | None = None) -> None:
    """Show members, roles and addresses, then how long everything took."""
    console.print(show.cluster(seen := seen or status.observe(cluster)))
    total = sum(seconds for _, seconds in steps.durations)
    authority = pki.clients_file(cluster.home).relative_to(cluster.home.path)
    closed = seen.access_problems()
    verdict = (
        f"Fini en {total:.0f} s, mais des accès sont fermés" if closed else f"Prêt en {total:.0f} s"
    )
    console.print(f"{verdict}. Autorité des clients : {authority}")
    warn(*absence.notes(cluster.topology))
    for problem in closed:
        console.print(f"[red]✘[/] {plain(problem)}", soft_wrap=True)

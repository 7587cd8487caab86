"""End a change: show the new values, check that the cluster serves, and tidy up."""

from __future__ import annotations

from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor

from citadelle.apply import (
    applied,
    readiness,
)
from citadelle.apply.degraded import access_changes
from citadelle.apply.maintenance import maintenance
from citadelle.apply.nodes import disk_moves, etcd_member
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import planner, rollout
from citadelle.apply.plan.planner import Plan
from citadelle.apply.plan.rollout import PENDING
from citadelle.backup import backups
from citadelle.base.progress import console, plain
from citadelle.clients import etcd_users
from citadelle.databases import access, collations
from citadelle.deploy import compose
from citadelle.deploy.images import freshness
from citadelle.observe import status
from citadelle.observe.snapshot import Status


def show_in_force(plan: Plan, names: Iterable[str]) -> None:
    """Print the value in force on each node, for the names that are PostgreSQL parameters."""
    for name in names:
        nodes: dict[str, list[str]] = {}
        for node, server in plan.observed.servers.items():
            if name in server.settings:
                nodes.setdefault(server.settings[name].shown, []).append(node)
        for value, having in nodes.items():
            console.print(plain(f"  En vigueur : {name} = {value} ({', '.join(having)})"))


def finish(operation: OperationContext, plan: Plan) -> Status | None:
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
        access_changes.release(cluster, plan)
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

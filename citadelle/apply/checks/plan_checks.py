"""Refuse a plan that must not run, before anything is touched."""

from __future__ import annotations

from dataclasses import replace

from citadelle.apply.checks import first_start, ldap_check, libraries, refusals
from citadelle.apply.plan import (
    access_effects,
    engine_limits,
    planner,
    reindexing,
    rollout,
    wal_room,
)
from citadelle.apply.plan.actions import Kind
from citadelle.apply.plan.planner import Plan
from citadelle.apply.plan.rollout import Scope
from citadelle.apply.record import conflicts
from citadelle.apply.state.observed import Observed
from citadelle.backup import keys
from citadelle.base.errors import CitadelleError
from citadelle.clients.patroni import Patroni, PatroniState
from citadelle.databases import declared
from citadelle.deploy import containers, reloadable, site_authorities
from citadelle.deploy.disk_checks import check as check_disks
from citadelle.machines import dns, pooled_path, preflight
from citadelle.model.cluster import Cluster
from citadelle.model.topology import credentials
from citadelle.model.validation import catalog_rules
from citadelle.observe import diagnosis


def checked(cluster: Cluster, plan: Plan, scope: Scope, *, strays: bool) -> Plan:
    """Return the plan with its causes and warnings; raise CitadelleError if it must not run."""
    refusals.check(cluster, plan)
    _refuse_blocked_commits(cluster, plan)
    if not strays:
        preflight.refuse_undeclared_nodes(cluster)
    _check_backup_keys(cluster, plan)
    if not plan.online:
        _check_machines(cluster, plan)
    if not plan.observed.health.leader:
        first_start.check_volumes(cluster)
    if plan.actions:
        _refuse_older_files(cluster, plan)
        _refuse_faulty_lines(cluster, plan)
    check_declared(cluster, plan)
    _check_authorities(cluster, plan)
    libraries.check_settings(cluster, plan.observed.record)
    warnings = wal_room.check(cluster, plan.observed) + catalog_warnings(plan.observed)
    if ldap_check.settings_changed(plan):
        ldap_check.check(cluster, plan)
    behind = any(rollout.new_image(plan.desired, plan.observed, node) for node in cluster.pg)
    if scope.node in cluster.pgbouncer and behind:
        # PgBouncer relies on PostgreSQL's image to reset its sessions (docker/pgbouncer/image.ini).
        raise CitadelleError("Les PostgreSQL ont une image plus ancienne : « invoke up » d'abord.")
    plan = planner.with_causes(cluster, plan, scope)
    plan = planner.with_unlogged(cluster, plan)
    plan = access_effects.added(cluster, plan)
    if not plan.of(Kind.BUILD):
        plan = reindexing.added(plan)
    return replace(plan, warnings=warnings)


def _refuse_blocked_commits(cluster: Cluster, plan: Plan) -> None:
    """Refuse a change whose commits would wait for a replica that the plan does not bring back."""
    is_alone = cluster.topology.present(cluster.pg) == (plan.observed.health.leader,)
    if is_alone and cluster.settings.synchronous_strict == "oui":
        Patroni(cluster).require_writable_leader()


def catalog_warnings(observed: Observed) -> list[str]:
    """Say, in French, that the catalog was not read, since the plan then shows nothing of it."""
    # A primary whose PostgreSQL does not run is already among the cluster's problems.
    primary_runs = any(
        member.is_leader and member.state == PatroniState.RUNNING
        for member in observed.health.members
    )
    if not (observed.catalog_unread and primary_runs):
        return []
    return [
        f"Les comptes et les bases n'ont pas pu être vérifiés sur {observed.health.leader} : le "
        "plan a pu omettre un changement, un écart ou une base disparue. Relancez « invoke plan »."
    ]


def _check_machines(cluster: Cluster, plan: Plan) -> None:
    """Refuse to start or replace containers on machines that could not run them."""
    preflight.check(cluster, may_move=True)
    dns.check(cluster)
    check_disks(cluster)
    engine_limits.check(plan.desired, plan.observed)
    if record := plan.observed.record:
        pooled_path.check(cluster.topology, record.inputs)


def _refuse_older_files(cluster: Cluster, plan: Plan) -> None:
    """Refuse local files that would undo a change made from another workstation."""
    record = plan.observed.record
    if plan.online and record:
        if problem := conflicts.conflict(cluster, record):
            raise CitadelleError(problem)
    else:
        conflicts.refuse_older(cluster)


def _refuse_faulty_lines(cluster: Cluster, plan: Plan) -> None:
    """Refuse to reload or to restart a PostgreSQL that would reject a line typed by hand."""
    targets = {action.target for action in plan.actions}
    for node, server in plan.observed.servers.items():
        if server.refused_line and (node in targets or plan.of(Kind.CONFIGURE, Kind.REPLACE_ALL)):
            remedy = diagnosis.disable_line(cluster.topology, node, server.refused_line)
            raise CitadelleError(
                f"PostgreSQL refuse la ligne {server.refused_line} du postgresql.auto.conf de "
                f"{node}, et rien n'a été touché. {remedy} ; relancez ensuite."
            )


def _check_authorities(cluster: Cluster, plan: Plan) -> None:
    """Refuse a new CA file that cannot work; `status` reports one that is already in service."""
    for variable, problem in site_authorities.problems(cluster).items():
        if plan.observed.record:
            path = site_authorities.FILES[variable][0]
            is_new = any(path in delivery.files for delivery in plan.of(Kind.DELIVER))
        else:
            is_new = not preflight.nodes_with_data(cluster)
        if is_new:
            raise CitadelleError(problem)


def check_declared(cluster: Cluster, plan: Plan) -> None:
    """Refuse the databases, roles and settings that PostgreSQL could not take."""
    excesses = list(catalog_rules.too_many(cluster.settings))
    # A first start would create every database; on a running cluster, `declared.check` decides.
    if excesses and not plan.online and not preflight.nodes_with_data(cluster):
        raise CitadelleError(excesses[0])
    if plan.observed.unstartable:
        raise CitadelleError(plan.observed.unstartable[0])
    if not plan.observed.declarations:
        return
    if leader := plan.observed.health.leader:
        new_image = rollout.new_image(plan.desired, plan.observed, leader)
        declared.check(cluster.topology, leader, new_image=bool(new_image))


def _check_backup_keys(cluster: Cluster, plan: Plan) -> None:
    """Refuse a plan that would drop a key, or change the key under a primary that is archiving."""
    s, seen = cluster.settings, plan.observed
    delivered = (path for action in plan.of(Kind.DELIVER) for path in action.files)
    if plan.of(Kind.REPLACE_ALL) or any(map(reloadable.is_pgbackrest, delivered)):
        for node in cluster.topology.backup:
            if pause := seen.containers.get(f"{node}-net"):
                keys.refuse_dropped(cluster, pause.image)
    servers = (name for node in cluster.topology.backup for name in (node, f"{node}-jobs"))
    running = [seen.health.containers[name] in containers.RUNNING for name in servers]
    if s.backup_other_keys and seen.health.leader and running and all(running):
        recorded = credentials.recorded_stanza(s, seen.environment)
        if recorded and recorded < s.backup_stanza:
            raise CitadelleError(
                f"Le remplacement de la clé des sauvegardes est inachevé : {keys.ROTATE} le "
                "termine, sans coupure."
            )

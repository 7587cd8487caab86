"""Carry out a plan's start action, from any state: images, files, etcd, then PostgreSQL.

The action ends when the cluster serves. The executor then plans again, as after any other round.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NoReturn

from citadelle.apply.checks import first_start, refusals, version_check
from citadelle.apply.components import dynamic_config, installation, lifecycle, readiness, reload
from citadelle.apply.degraded import missed_restore, withdrawn_access
from citadelle.apply.nodes import disk_moves, election
from citadelle.apply.record import recording
from citadelle.backup import backups
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain, warn
from citadelle.clients import engine, etcd, etcd_users, pgbouncer, postgres
from citadelle.clients.patroni import Patroni
from citadelle.databases import accounts, declared, extensions
from citadelle.deploy import compose, delivery, images
from citadelle.deploy.disk_checks import absent as absent_disks
from citadelle.deploy.disk_checks import pending as pending_moves
from citadelle.deploy.migration import records
from citadelle.machines import preflight
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import Role
from citadelle.observe import diagnosis, etcd_checks, operations


class RefusedAtStartError(declared.RefusedError):
    """The cluster has started and serves, but PostgreSQL has refused some declarations."""


def start(cluster: Cluster, steps: Steps, spare: Collection[str] = ()) -> None:
    """Start the cluster as described, from any state; replace all outdated containers at once.

    The containers in ``spare`` are serving clients, and are left untouched.

    Raises:
        RefusedAtStartError: once the cluster serves.
        CitadelleError: before anything is touched if something is missing, or later with the step
            that timed out.
    """
    operations.check(cluster, operations.Step.START)
    ran = lifecycle.running(cluster)
    disk_moves.resume(cluster, steps)
    first_start.check_volumes(cluster)
    first_start.begin(cluster.home)
    if absent := absent_disks(cluster):
        _start_without(cluster, steps, absent, spare)
    withdrawn_access.remember_rules(cluster)
    prepare(cluster, steps, spare)
    missed_restore.reset_returned(cluster, steps)
    operations.check(cluster, operations.Step.START_POSTGRES)
    missed_restore.release_cancelled(cluster)
    if ran:
        # Reload first: a certificate may have expired, and a node must know its new replicas.
        with ignoring(CitadelleError):
            reload.reload_files(cluster)
    if election.suspended(cluster):
        with steps.step("etcd a perdu ses données : le nœud le plus avancé sera promu"):
            _elect(cluster)
    spare = _replace_full_primary(cluster, steps, spare)
    with steps.step("PostgreSQL : primaire"):
        _start_postgres(cluster, ran, spare)
    with steps.step("Comptes et configuration partagée") as report:
        with postgres.many_queries(cluster.topology):
            refused = reconcile(cluster, report)
        records.convert_volumes(cluster)
    backups.open_repository(cluster, steps)
    election.release_empty(cluster)
    if held := [*diagnosis.quarantined(cluster.topology, etcd.read_keys(cluster))]:
        raise CitadelleError("\n".join(f"{line}." for line in held))
    with steps.step("PostgreSQL : réplicas") as report:
        readiness.wait_replicas(cluster, report)
        dynamic_config.ensure_dynamic_configuration(cluster)
    if ran:
        reload.reload_files(cluster)
    withdrawn_access.release(cluster.topology, Patroni(cluster).require_leader())
    with steps.step("Écriture et lecture par chaque entrée"):
        readiness.wait_endpoints(cluster)
    with steps.step("Santé de tous les conteneurs"):
        readiness.wait_healthy(cluster)
    # This ends an interrupted `rotate`: every component now has the passwords of .env.
    cluster.home.rotation.unlink(missing_ok=True)
    cluster.home.replacing.unlink(missing_ok=True)
    _report_problems(cluster, refused)


def _elect(cluster: Cluster) -> None:
    """Promote the most advanced node. If quarantines leave it alone, it commits alone."""
    candidates = election.candidates(cluster)
    lifecycle.start(cluster, *candidates)
    election.elect(cluster)
    if len(candidates) == 1 and len(cluster.pg) > 1:
        readiness.wait_primary(cluster)
        dynamic_config.suspend_strict(cluster)


def _replace_full_primary(cluster: Cluster, steps: Steps, spare: Collection[str]) -> set[str]:
    """Move a serving primary off its full disk; return the ``spare`` containers that still run.

    A move removes all the containers of its node.
    """
    if not spare:
        return set()
    if full := disk_moves.on_full_disk(cluster, {m.node for m in pending_moves(cluster)}):
        lifecycle.start(
            cluster, *cluster.topology.container_names, spare=lifecycle.running(cluster) & {*spare}
        )
        for node in full:
            disk_moves.move_after_failover(cluster, steps, node)
    return lifecycle.running(cluster) & {*spare}


def _report_problems(cluster: Cluster, refused: declared.RefusedError | None) -> None:
    """Warn of the extensions that have lost their library, and raise the refusal, if any."""
    for line in extensions.broken(cluster.topology, Patroni(cluster).require_leader()):
        console.print(f"[red]✘[/] {plain(line)}", soft_wrap=True)
    if refused:
        raise RefusedAtStartError(str(refused)) from refused


def _start_postgres(cluster: Cluster, ran: Collection[str], spare: Collection[str]) -> None:
    """Start the remaining containers, and wait for a primary."""
    if not etcd.initialized(cluster):
        _initialize(cluster)
    lifecycle.start(cluster, *cluster.topology.container_names, spare=spare)
    _reopen_poolers(cluster, ran)
    readiness.wait_primary(cluster)
    first_start.end(cluster.home)


def _initialize(cluster: Cluster) -> None:
    """Start the node that initializes the cluster, or all the near ones if there are data."""
    _require_all_data(cluster)
    near = [node for node in cluster.pg if not cluster.topology.is_remote(node)]
    if election.identifiers(cluster):
        lifecycle.start(cluster, *near)
    else:
        first_start.check_creation(cluster)
        version_check.warn_new_cluster(cluster)
        lifecycle.start(cluster, max(near, key=cluster.topology.priority))
    readiness.wait_primary(cluster)


def _require_all_data(cluster: Cluster) -> None:
    """Refuse to choose a primary, when etcd knows none, while the best one may be absent."""
    if cluster.topology.lacks_postgresql:
        raise refusals.error(
            cluster.topology,
            "un etcd vide ne peut pas choisir de primaire : relancez à leur retour, ou remplacez "
            "leur machine (docs/maintenance.md#remplacer-un-serveur-perdu)",
        )


def _start_without(
    cluster: Cluster, steps: Steps, absent: Mapping[str, str], spare: Collection[str]
) -> NoReturn:
    """Start the nodes that have their disks, then raise CitadelleError for the ``absent`` ones."""
    # Their pause containers do start; otherwise the next `up` would take them for new nodes.
    left = {name for node in absent for name in cluster.topology.services(node)}
    left = {*spare, *(left - {*cluster.topology.pause_containers})}
    after = "Les autres nœuds tournent."
    try:
        prepare(cluster, steps, left, [node for node in cluster.etcd if node in absent])
        operations.check(cluster, operations.Step.START_POSTGRES)
        if not etcd.initialized(cluster):
            # The absent disk may have the only data: another node would make an empty cluster.
            raise CitadelleError("Aucun PostgreSQL n'est démarré sans ce disque.")
        with steps.step("PostgreSQL : primaire"):
            lifecycle.start(cluster, *cluster.topology.container_names, spare=left)
            readiness.wait_primary(cluster)
    except CitadelleError as error:
        after = str(error)
    raise CitadelleError("\n".join([*absent.values(), after]))


def prepare(
    cluster: Cluster, steps: Steps, spare: Collection[str] = (), down: Sequence[str] = ()
) -> None:
    """Start everything but PostgreSQL, and deliver its files; ``down`` lists absent etcd nodes."""
    preflight.refuse_undeclared_nodes(cluster)
    preflight.refuse_new_members(cluster)
    installation.install(cluster, steps, may_stop=True)
    disk_moves.move_stopped(cluster, steps, {*cluster.pg} - {*spare})
    with steps.step("etcd, passerelles, HAProxy et PgBouncer"):
        lifecycle.start(cluster, *_before_patroni(cluster.topology), spare=spare)
    with steps.step("Quorum d'etcd, authentification"):
        etcd.wait_quorum(cluster, down)
        if etcd_users.is_blank(cluster):
            _require_all_data(cluster)
            # A running Patroni rejects an etcd cluster that is newer than the one it knew.
            lifecycle.stop_postgres(cluster)
            election.suspend(cluster)
        etcd_users.ensure_auth(cluster)
        recording.record(cluster)
    members = [node for node in cluster.topology.present(cluster.etcd) if node not in down]
    warn(*etcd_checks.warnings(cluster, members))
    installation.install_postgres(cluster, steps, whole=not down)


def _reopen_poolers(cluster: Cluster, ran: Collection[str]) -> None:
    """Restart the poolers whose port was left closed by a killed command."""
    topology = cluster.topology
    if closed := [p for p in cluster.pgbouncer if p in ran and not pgbouncer.listens(topology, p)]:
        engine.containers.restart(*map(topology.container, closed))


def start_primary(cluster: Cluster, node: str) -> None:
    """Start the PostgreSQL node that the others will clone, and wait until it is the leader."""
    if election.suspended(cluster):
        election.appoint(cluster, etcd.read_keys(cluster), node)
    lifecycle.start(cluster, node)
    readiness.wait_primary(cluster)
    dynamic_config.suspend_strict(cluster)


def create(cluster: Cluster) -> Steps:
    """Create everything that `up` would start, networks included, but start nothing."""
    operations.check(cluster, operations.Step.CREATE)
    steps = Steps()
    installation.install(cluster, steps)
    delivery.deliver(cluster, images.name(cluster.topology, "pod"), cluster.topology.consumers)
    with steps.step("Réseaux et conteneurs"):
        compose.up(cluster, *cluster.topology.container_names, start=False)
    return steps


def _before_patroni(topology: Topology) -> tuple[str, ...]:
    """Return every container but Patroni's: etcd's authentication must be on before it starts."""
    return tuple(c.name for c in topology.containers if c.role is not Role.PG)


def reconcile(cluster: Cluster, report: Callable[[str], None]) -> declared.RefusedError | None:
    """Bring the accounts and Patroni's dynamic configuration in line with the files.

    A refusal of databases.yml is returned, because the rest of the cluster must start anyway.
    """
    refused, leader = None, Patroni(cluster).require_leader()
    withdrawn_access.refuse_remembered(cluster, leader)
    dynamic_config.leave_strict_if_chosen(cluster)
    readiness.wait_commits(cluster, report)
    try:
        with withdrawn_access.changing_accounts(cluster, leader):
            accounts.ensure(cluster.topology, leader, starting=True)
    except declared.RefusedError as error:
        refused = error
    dynamic_config.ensure_dynamic_configuration(cluster)
    return refused

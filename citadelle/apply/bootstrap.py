"""Start a cluster from any state, step by step: images, files, etcd, then PostgreSQL."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NoReturn

from citadelle import pki
from citadelle.apply.checks import first_start, refusals, version_check
from citadelle.apply.components import (
    dynamic_config,
    etcd_member,
    etcd_version,
    network_changes,
    readiness,
    reload,
)
from citadelle.apply.degraded import missed_restore, withdrawn_access
from citadelle.apply.nodes import disk_moves, election
from citadelle.apply.plan import diff, planner
from citadelle.apply.record import conflicts, recording
from citadelle.backup import backups, keys
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain, warn
from citadelle.clients import engine, etcd, etcd_users, pgbouncer
from citadelle.clients.patroni import Patroni
from citadelle.databases import accounts, declared, extensions
from citadelle.deploy import compose, containers, delivery, images, validate
from citadelle.deploy.disk_checks import absent as absent_disks
from citadelle.deploy.disk_checks import pending as pending_moves
from citadelle.deploy.images import image_build
from citadelle.machines import data_volumes, dns, engine_trial, preflight
from citadelle.model.cluster import Cluster
from citadelle.model.settings import MAJOR
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import Role
from citadelle.observe import absence, diagnosis, etcd_checks, operations, show, status
from citadelle.observe.snapshot import Status

# PostgreSQL's shutdown checkpoint has a minute (stop_grace_period in docker/compose.yaml).
STOP_SECONDS = 60


def up(cluster: Cluster, spare: Collection[str] = (), steps: Steps | None = None) -> Steps:
    """Start the cluster as described, from any state; replace all outdated containers at once.

    The containers in ``spare`` are serving clients, and are left untouched.

    Raises:
        CitadelleError: before anything is touched if something is missing, or later with the step
            that timed out.
    """
    operations.check(cluster, operations.Step.START)
    steps, ran = steps or Steps(), _running(cluster)
    disk_moves.resume(cluster, steps)
    first_start.check_volumes(cluster)
    first_start.begin(cluster.home)
    if absent := absent_disks(cluster):
        _up_without(cluster, steps, absent, spare)
    withdrawn_access.remember_rules(cluster)
    prepare(cluster, steps, spare)
    missed_restore.reset_returned(cluster, steps)
    operations.check(cluster, operations.Step.START_POSTGRES)
    missed_restore.release_cancelled(cluster)
    if ran:
        # Reload first: a certificate may have expired, and a node must know its new replicas.
        with ignoring(CitadelleError):
            reload_files(cluster)
    if election.suspended(cluster):
        with steps.step("etcd a perdu ses données : le nœud le plus avancé sera promu"):
            start(cluster, *cluster.pg)
            election.elect(cluster)
    spare = _replace_full_primary(cluster, steps, spare)
    with steps.step("PostgreSQL : primaire"):
        _start_postgres(cluster, ran, spare)
    with steps.step("Comptes et configuration partagée") as report:
        refused = reconcile(cluster, report)
        data_volumes.ensure_unarchived(cluster, *cluster.topology.present(cluster.pg))
    backups.open_repository(cluster, steps)
    election.release_empty(cluster)
    if held := [*diagnosis.quarantined(cluster.topology, etcd.read_keys(cluster))]:
        raise CitadelleError("\n".join(f"{line}." for line in held))
    with steps.step("PostgreSQL : réplicas") as report:
        readiness.wait_replicas(cluster, report)
        dynamic_config.ensure_dynamic_configuration(cluster)
    if ran:
        reload_files(cluster)
    withdrawn_access.release(cluster.topology, Patroni(cluster).require_leader())
    with steps.step("Écriture et lecture par chaque entrée"):
        readiness.wait_endpoints(cluster)
    with steps.step("Santé de tous les conteneurs"):
        readiness.wait_healthy(cluster)
    if not spare:  # else the primary may not archive yet
        backups.ensure_first(cluster, steps)
        etcd_member.place_leader(cluster, steps)
    # This ends an interrupted `rotate`: every component now has the passwords of .env.
    cluster.home.rotation.unlink(missing_ok=True)
    cluster.home.replacing.unlink(missing_ok=True)
    disk_moves.clean_up(cluster)
    _report_problems(cluster, refused)
    return steps


def _replace_full_primary(cluster: Cluster, steps: Steps, spare: Collection[str]) -> set[str]:
    """Move a serving primary off its full disk; return the ``spare`` containers that still run.

    A move removes all the containers of its node.
    """
    if not spare:
        return set()
    if full := disk_moves.on_full_disk(cluster, {m.node for m in pending_moves(cluster)}):
        start(cluster, *cluster.topology.container_names, spare=_running(cluster) & {*spare})
        for node in full:
            disk_moves.move_after_failover(cluster, steps, node)
    return _running(cluster) & {*spare}


def _report_problems(cluster: Cluster, refused: declared.RefusedError | None) -> None:
    """Warn of the extensions that have lost their library, and raise what `reconcile` returned."""
    for line in extensions.broken(cluster.topology, Patroni(cluster).require_leader()):
        console.print(f"[red]✘[/] {plain(line)}", soft_wrap=True)
    if refused:
        raise refused


def _start_postgres(cluster: Cluster, ran: Collection[str], spare: Collection[str]) -> None:
    """Start the remaining containers, and wait for a primary."""
    if not etcd.initialized(cluster):
        _initialize(cluster)
    start(cluster, *cluster.topology.container_names, spare=spare)
    _reopen_poolers(cluster, ran)
    readiness.wait_primary(cluster)
    first_start.end(cluster.home)


def _initialize(cluster: Cluster) -> None:
    """Start the node that initializes the cluster, or all the near ones if there are data."""
    _require_all_data(cluster)
    near = [node for node in cluster.pg if not cluster.topology.is_remote(node)]
    if election.identifiers(cluster):
        start(cluster, *near)
    else:
        first_start.check_creation(cluster)
        version_check.warn_new_cluster(cluster)
        start(cluster, max(near, key=cluster.topology.priority))
    readiness.wait_primary(cluster)


def _require_all_data(cluster: Cluster) -> None:
    """Refuse to choose a primary, when etcd knows none, while the best one may be absent."""
    if cluster.topology.lacks_postgresql:
        raise refusals.error(
            cluster.topology,
            "un etcd vide ne peut pas choisir de primaire : relancez à leur retour, ou remplacez "
            "leur machine (docs/maintenance.md#remplacer-un-serveur-perdu)",
        )


def _up_without(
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
            start(cluster, *cluster.topology.container_names, spare=left)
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
    install(cluster, steps, may_stop=True)
    disk_moves.move_stopped(cluster, steps, {*cluster.pg} - {*spare})
    with steps.step("etcd, passerelles, HAProxy et PgBouncer"):
        start(cluster, *_before_patroni(cluster.topology), spare=spare)
    with steps.step("Quorum d'etcd, authentification"):
        etcd.wait_quorum(cluster, down)
        if etcd_users.is_blank(cluster):
            _require_all_data(cluster)
            # A running Patroni rejects an etcd cluster that is newer than the one it knew.
            stop_postgres(cluster)
            election.suspend(cluster)
        etcd_users.ensure_auth(cluster)
        recording.record(cluster)
    members = [node for node in cluster.topology.present(cluster.etcd) if node not in down]
    warn(*etcd_checks.warnings(cluster, members))
    install_postgres(cluster, steps, whole=not down)


def _running(cluster: Cluster) -> set[str]:
    found = containers.observe(cluster)[0]
    return {name for name in cluster.topology.present(found) if found[name].running}


def _reopen_poolers(cluster: Cluster, ran: Collection[str]) -> None:
    """Restart the poolers whose port was left closed by a killed command."""
    topology = cluster.topology
    if closed := [p for p in cluster.pgbouncer if p in ran and not pgbouncer.listens(topology, p)]:
        engine.containers.restart(*map(topology.container, closed))


def start_primary(cluster: Cluster, node: str) -> None:
    """Start the PostgreSQL node that the others will clone, and wait until it is the leader."""
    if election.suspended(cluster):
        election.appoint(cluster, etcd.read_keys(cluster), node)
    start(cluster, node)
    readiness.wait_primary(cluster)
    dynamic_config.suspend_strict(cluster)


def stop_postgres(cluster: Cluster) -> None:
    """Stop every PostgreSQL node, the primary last, so that no failover happens."""
    leader = Patroni(cluster).leader()
    replicas = [node for node in cluster.topology.present(cluster.pg) if node != leader]
    for nodes in (replicas, [leader]):
        compose.project(cluster).stop(*(cluster.topology.service(node) for node in nodes if node))


def reload_files(cluster: Cluster) -> None:
    """Reload the delivered files that running containers can take without a restart."""
    found = planner.make(cluster)
    if actions := [*diff.reloads(found.desired, found.observed)]:
        reload.run(cluster, actions)
        console.print(f"  Rechargés sans redémarrage : {planner.targets(actions)}")


def create(cluster: Cluster) -> Steps:
    """Create everything that `up` would start, networks included, but start nothing."""
    operations.check(cluster, operations.Step.CREATE)
    steps = Steps()
    install(cluster, steps)
    delivery.deliver(cluster, images.name(cluster.topology, "pod"), cluster.topology.consumers)
    with steps.step("Réseaux et conteneurs"):
        compose.up(cluster, *cluster.topology.container_names, start=False)
    return steps


def install(cluster: Cluster, steps: Steps, *, may_stop: bool = False) -> None:
    """Update the images and the delivered files, except PostgreSQL's (see `install_postgres`).

    A configuration that HAProxy rejects is never delivered, because a container that restarts by
    itself would read it. build/compose.env is written as soon as etcd knows its new peer port.
    """
    with steps.step("Vérifications"):
        preflight.check(cluster)
        conflicts.refuse_older(cluster)
    engine_trial.check(cluster, steps)
    ensure_images(cluster, steps)
    keys.refuse_dropped(cluster, images.name(cluster.topology, "pod"))
    dns.check(cluster)
    if MAJOR not in compose.read_env(cluster.home.compose_env):
        # This is another operator's workstation, or an earlier release wrote the file.
        data_volumes.refuse_other_major(cluster)
    if pending := delivery.pending(cluster):
        with steps.step("Configurations validées par HAProxy"):
            validate.proxies(cluster, pending)
    old = network_changes.with_old_etcd_ports(cluster)
    if old is not None and engine.names(
        "volume", machines=cluster.topology.reachable, cluster=cluster.name
    ):
        with steps.step("etcd : nouveau port des membres"):
            network_changes.update_peer_urls(old, cluster)
    if may_stop:
        network_changes.renumber_networks(cluster, steps)
    compose.write(cluster)
    with steps.step("Livraison des fichiers"):
        others = [c for c in cluster.topology.consumers if c.role is not Role.PG]
        delivery.deliver(cluster, images.name(cluster.topology, "pod"), others)
        # The packet filters must admit the joining nodes before any later check can pass.
        reload.load_filters(cluster, _running(cluster) & {*cluster.topology.pause_containers})


def ensure_images(cluster: Cluster, steps: Steps) -> None:
    """Give every machine its images; raise CitadelleError if etcd cannot move to its new one."""
    build_images(cluster, steps)
    image_build.send(cluster, steps)
    etcd_version.check_image(cluster)


def build_images(cluster: Cluster, steps: Steps) -> None:
    """Take the missing images from the running cluster or from a bundle, or build them."""
    image_build.fetch_running(cluster, steps)
    etcd_version.check_bundle(cluster)
    image_build.build(cluster, steps)


def install_postgres(cluster: Cluster, steps: Steps, *, whole: bool = True) -> None:
    """Validate and deliver PostgreSQL's files; Patroni's validation needs a ``whole`` etcd."""
    with steps.step("Configurations validées par Patroni, et livrées"):
        if whole and (pending := {*delivery.pending(cluster)} & {*cluster.pg}):
            validate.patroni(cluster, pending)
        else:
            validate.settings(cluster)
        nodes = [c for c in cluster.topology.consumers if c.role is Role.PG]
        delivery.deliver(cluster, images.name(cluster.topology, "pod"), nodes)


def require_known(topology: Topology, node: str) -> None:
    """Raise CitadelleError for a node that machines.yml does not have."""
    if node not in topology.nodes:
        known = ", ".join(topology.nodes)
        raise CitadelleError(f"Nœud inconnu : {node} (connus : {known}).")


def _before_patroni(topology: Topology) -> tuple[str, ...]:
    """Return every container but Patroni's: etcd's authentication must be on before it starts."""
    return tuple(c.name for c in topology.containers if c.role is not Role.PG)


def start(cluster: Cluster, *services: str, spare: Collection[str] = ()) -> None:
    """Start these containers and their dependencies as .env describes them, except ``spare``."""
    if spare:
        start_only(cluster, [name for name in services if name not in spare])
    else:
        compose.up(cluster, *services, orphans=False)
    cut = containers.disconnected(cluster.topology, containers.observe(cluster)[0])
    if names := [name for name in cluster.topology.present(cut) if name in services]:
        engine.containers.restart(*map(cluster.topology.container, names))


def start_only(cluster: Cluster, names: Sequence[str]) -> None:
    """Create or update these containers and start them, without their dependencies."""
    if names:
        compose.up(cluster, *names, alone=True)


def stop_in_order(cluster: Cluster, names: Sequence[str], grace: int = 0) -> None:
    """Stop these containers: the main ones, then the sidecars, then the pause containers.

    Each is killed after ``grace`` seconds; by default, after the grace period of its definition.
    """
    topology = cluster.topology
    first, last = {*names} & {*topology.nodes}, {*names} & {*topology.pause_containers}
    for group in filter(None, (first, {*names} - first - last, last)):
        engine.containers.stop(*map(topology.container, group), grace=grace)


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
            accounts.ensure(cluster.topology, leader)
    except declared.RefusedError as error:
        refused = error
    dynamic_config.ensure_dynamic_configuration(cluster)
    return refused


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

"""Restore the whole cluster in place to a point in time (PITR), keeping the former data.

This also recovers from a total loss, given only the repository, ``.env`` and the certificates.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime

from citadelle.apply import startup
from citadelle.apply.checks import refusals
from citadelle.apply.components import lifecycle, reload
from citadelle.apply.degraded import missed_restore, withdrawn_access
from citadelle.apply.plan import planner
from citadelle.apply.record import conflicts
from citadelle.apply.state import access_rules
from citadelle.backup import backups, export, repository
from citadelle.backup.restore_source import Source
from citadelle.base import shell
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console
from citadelle.clients import engine, etcd
from citadelle.clients.patroni import Patroni, PatroniRole
from citadelle.databases import collations
from citadelle.deploy import containers, delivery, images
from citadelle.machines import preflight
from citadelle.machines.data_volumes import CREATE_PGDATA, refuse_full, run_on_node
from citadelle.model.cluster import Cluster
from citadelle.observe import operations
from citadelle.observe.operations import restore_state
from citadelle.observe.operations.restore_state import CANCELLING, FORMER, PENDING, RESTORING
from citadelle.recovery import resumption
from citadelle.recovery.access import enforcement, report, snapshot
from citadelle.recovery.dr import assessment, quorum
from citadelle.recovery.restore import copies, target
from citadelle.recovery.restore.copies import Copy, Request, UnreachableTargetError
from citadelle.recovery.restore.target import Plan
from citadelle.shared.data_paths import PGDATA, RESTORE_RECORD, SETTLED

PUT_ASIDE = shell.load(__file__, "put_aside.sh", pending=PENDING, pgdata=PGDATA)
# Prints how many bytes an interrupted restore has already written.
RESTORED_BYTES = (
    f"if [ -e {PENDING} ] && [ -e {PGDATA} ]; then du -sb {PGDATA} | cut -f 1; else echo 0; fi"
)
PUT_BACK = shell.load(
    __file__, "put_back.sh", pending=PENDING, pgdata=PGDATA, create_pgdata=CREATE_PGDATA
)
# A replica starts empty and copies the primary.
EMPTY = f"rm -rf {PGDATA} {RESTORE_RECORD}"
KEEP_FORMER = f"[ ! -e {PENDING} ] || rmdir {PENDING} 2>/dev/null || mv {PENDING} {FORMER}"
FINALIZE = shell.load(__file__, "finalize.sh", pgdata=PGDATA)


def copy_of(cluster: Cluster) -> Copy:
    """Return the instance that restores the next primary's data, inside that node's pod."""
    topology = cluster.topology
    node = restore_state.node(cluster)
    name = topology.container(f"{node}-restore")
    pause = topology.container(f"{node}-net")
    return Copy(cluster, name, f"{cluster.name}_data-{node}", f"container:{pause}", node)


def _nodes(cluster: Cluster) -> tuple[str, ...]:
    return cluster.topology.present(cluster.pg)


def run(
    cluster: Cluster, request: Request, confirm: Callable[[str], None], steps: Steps
) -> list[str]:
    """Restore to a point in time, or attach to the same restore in progress; replicas follow.

    Return what has become of each database and account, in French.

    Raises:
        CitadelleError: before any change, if the target is known to be unreachable, the disk cannot
            hold both data sets, or another restore's former data are still there. If the replay
            misses the target, it is raised once the former data serve again.
    """
    _check(cluster)
    if request.export:
        export.load_images(cluster, request.export, steps)
    Source(cluster).prepare(steps)
    copy = copy_of(cluster)
    record = restore_state.read(cluster)
    if record == (SETTLED, request.identity):
        _prepare(cluster, steps)
        return _serve(copy, steps, resumed=True)
    if record.stage in (SETTLED, CANCELLING):
        operations.check(cluster, operations.Step.REPLACE_RESTORE)
    _restore(copy, request, confirm, steps)
    _finalize(copy, request, steps)
    return _serve(copy, steps)


def preview(cluster: Cluster, request: Request, steps: Steps) -> None:
    """Print what `run` would do, without stopping or replacing anything."""
    _check(cluster)
    moment = copies.preview(Source(cluster), request, steps)
    _announce(copy_of(cluster), request, moment)
    if nodes := ", ".join(restore_state.keeping_former(cluster)):
        console.print(
            f"Il faudra d'abord « invoke restore.forget » : les données d'avant la dernière "
            f"restauration sont encore sur {nodes}."
        )


def _check(cluster: Cluster) -> None:
    backups.require(cluster.topology)
    # The confirmation of the restore is also the answer about these records.
    operations.check(cluster, operations.Step.RESTORE, but=operations.unconfirmed(cluster))
    if cluster.topology.absence.names:
        refusals.check(cluster, planner.make(cluster))
    preflight.check(cluster)
    conflicts.refuse_older(cluster)


def _announce(copy: Copy, request: Request, moment: datetime) -> None:
    cluster, today = copy.cluster, _today(copy, moment.timestamp())
    report.show(report.forecast(cluster, moment, today, old_passwords=request.old_passwords))
    report.show(operations.unconfirmed(cluster).values())


def _today(copy: Copy, moment: float) -> snapshot.Snapshot | None:
    """Return the accounts as they are now, or as they were before an unfinished restore."""
    if not Patroni(copy.cluster).leader() and restore_state.read(copy.cluster).stage:
        return snapshot.load(copy.cluster, copy.pod).today
    return snapshot.latest(copy.cluster, copy.pod, moment)


def _prepare(cluster: Cluster, steps: Steps) -> None:
    """Start everything but PostgreSQL; etcd then shows whether the two sites are one cluster."""
    doubts = operations.unconfirmed(cluster)
    startup.prepare(cluster, steps)
    if operations.Kind.TAKEOVER in doubts and len(cluster.etcd) > 1:
        for member in assessment.remote_etcd_members(cluster.topology):
            if quorum.has_own_quorum(cluster, member):
                raise CitadelleError(
                    f"{member} a encore son propre quorum, et aucune donnée n'a été remplacée : "
                    "lancez « invoke dr.promote », puis « invoke dr.failback »."
                )
    operations.set_aside(cluster, doubts)


def _restore(copy: Copy, request: Request, confirm: Callable[[str], None], steps: Steps) -> None:
    cluster = copy.cluster
    if copy.request() == request.identity == restore_state.read(cluster).request:
        if not _connected(copy):
            copy.stop()
            _prepare(cluster, steps)
        copy.resume()
    else:
        plan = _plan(copy, request, steps)
        moment = datetime.fromtimestamp(plan["moment"], UTC)
        _announce(copy, request, moment)
        confirm(repository.format_time(moment, cluster.settings))
        _start(copy, request, plan, steps)
    try:
        copy.wait(steps)
        copies.undo_replayed_drop(copy, steps)
    except UnreachableTargetError as error:
        try:
            after = cancel(cluster, steps)
        except CitadelleError as other:
            after = f"Les données d'avant ne sont pas revenues en service : {other}"
        raise CitadelleError(f"{error}\n{after}") from None


def _connected(copy: Copy) -> bool:
    """Tell whether the copy runs in its pod's current network, not in one since replaced."""
    pause = containers.inspected(copy.cluster).get(f"{copy.pod}-net")
    own = engine.containers.get(copy.name)
    return bool(pause and pause.running and own.running and pause.started < own.started)


def _plan(copy: Copy, request: Request, steps: Steps) -> Plan:
    """Check the request and return the restore plan, without touching the cluster's containers."""
    cluster = copy.cluster
    if request.export:
        export.load(copy.source, request.export, steps)
    delivery.create_volumes(cluster)
    if Patroni(cluster).leader():
        # Close an earlier restore interrupted after its primary started, to keep its data distinct.
        _keep_former(cluster)
    if nodes_with_former_data(cluster):
        raise CitadelleError(
            "Une restauration a déjà eu lieu, et les données d'avant sont encore là : « invoke "
            "restore.forget » les supprime d'abord. Interrompue, elle se termine par « invoke up »."
        )
    with steps.step("Ce moment est-il au dépôt ?"):
        target.archive_pending_wal(cluster, request.to)
        plan = target.plan(copy.source, request.to, timeline=request.timeline)
        advice = "retrouvez-les à côté du cluster (--aside)"
        target.refuse_version(plan, [cluster.settings.pg_major], advice)
        _refuse_full(cluster, plan["size"])
    return plan


def _start(copy: Copy, request: Request, plan: Plan, steps: Steps) -> None:
    cluster = copy.cluster
    archiving = target.archive_pending_wal(cluster, None)
    # This comes before `_prepare`, which stops PostgreSQL if etcd has lost its data.
    today = snapshot.Stored(_today(copy, plan["moment"]))
    for node in _nodes(cluster):  # any of them may have to take the restore over
        snapshot.store(cluster, node, today)
    _prepare(cluster, steps)
    missed_restore.reset_returned(cluster, steps)
    with steps.step("PostgreSQL arrêtés, leurs données mises de côté"):
        if archiving and not target.archive_pending_wal(cluster, None):
            raise CitadelleError(
                "Le WAL n'arrive plus au dépôt ; aucune donnée n'a été remplacée. « invoke up », "
                "puis la même commande."
            )
        branch = request.timeline or (copy.source.leader() if archiving else 0)
        missed_restore.begin(cluster)
        lifecycle.stop_postgres(cluster)
        if request.to is None:  # plan again, to include the writes made since the prompt
            try:
                plan = target.plan(copy.source, timeline=branch)
            except CitadelleError as error:
                raise CitadelleError(f"{error}\n« invoke up » relance le cluster.") from None
        missed_restore.remove_copies(cluster, _nodes(cluster))
        restore_state.write(cluster, copy.pod, RESTORING, request.identity)
        for each in _nodes(cluster):
            run_on_node(
                cluster,
                each,
                "\n".join([PUT_ASIDE, EMPTY if each != copy.pod else "", CREATE_PGDATA]),
            )
        copy.start(plan, request.identity)


def _finalize(copy: Copy, request: Request, steps: Steps) -> None:
    cluster = copy.cluster
    copy.report_last_write()
    with steps.step("Verrous et mots de passe, arrêt propre"):
        server = cluster.topology.short(copy.name)
        enforcement.run(cluster, server, copy.pod, old_passwords=request.old_passwords)
        # The restored catalog does not say whom an absent pooler must refuse.
        withdrawn_access.refuse_on_absent(cluster, server, {"pgbouncer": access_rules.OPEN})
        # The poolers check the clients' networks, so they need today's rules before any login.
        with ignoring(CitadelleError):  # the end of the restore reports a reload that fails
            reload.reload_files(cluster)
        copy.stop()
        copy.run("sh", "-euc", FINALIZE)
        etcd.forget_primary(cluster, quarantined=missed_restore.left_out(cluster))
        restore_state.write(cluster, copy.pod, SETTLED, request.identity)


def _start_primary(copy: Copy, steps: Steps, *, resumed: bool) -> None:
    cluster = copy.cluster
    with steps.step(f"{copy.pod} : primaire"):
        copy.remove()
        try:
            startup.start_primary(cluster, copy.pod)
        except CitadelleError as error:
            lifecycle.stop_postgres(cluster)
            if resumed:  # it may have accepted writes, so both data sets are kept
                _keep_former(cluster)
                missed_restore.finish(cluster)
                restore_state.write(cluster, copy.pod, "")
                raise
            restore_state.write(cluster, copy.pod, RESTORING, restore_state.read(cluster).request)
            advice = "Demandez un autre moment, ou « invoke restore.cancel »."
            raise CitadelleError(f"{error}\n{advice}") from None
        # The primary now accepts writes, which a later restore would have to keep too.
        _keep_former(cluster)
        missed_restore.finish(cluster)
        restore_state.write(cluster, copy.pod, "")


def _serve(copy: Copy, steps: Steps, *, resumed: bool = False) -> list[str]:
    """Start the cluster on the restored data, and return the report."""
    cluster = copy.cluster
    lines = [*snapshot.load(cluster, copy.pod).report]
    _start_primary(copy, steps, resumed=resumed)
    console.print(
        "Le primaire sert. Interrompue désormais, elle se termine par « invoke up backup »."
    )
    try:
        for node in _nodes(cluster):
            snapshot.forget(cluster, node)
        try:
            collations.ensure(collations.on_primary(cluster), steps)
        except CitadelleError:
            _complete(cluster, steps)
            raise
        lines += _complete(cluster, steps)
    except (CitadelleError, KeyboardInterrupt):
        report.show(lines)
        raise
    if nodes := ", ".join(restore_state.keeping_former(cluster)):
        lines.append(
            f"Les données d'avant restent de côté sur {nodes}, jusqu'à « invoke restore.forget »."
        )
    return lines


def _complete(cluster: Cluster, steps: Steps) -> list[str]:
    """Start the replicas and take a backup; return what databases.yml could not apply."""
    refused = enforcement.start_cluster(cluster, steps)
    with steps.step("Sauvegarde de ce nouveau départ") as tell:
        backups.take(cluster, "diff", tell)
    return refused


def cancel(cluster: Cluster, steps: Steps) -> str:
    """Abandon an unfinished restore and serve the former data; return a French summary.

    Raises:
        CitadelleError: if there is no such restore, or a primary runs and may have new writes.
    """
    operations.check(cluster, operations.Step.START)
    copy = copy_of(cluster)
    if (
        restore_state.read(cluster).stage not in (RESTORING, CANCELLING)
        or Patroni(cluster).leader()
    ):
        raise CitadelleError("Aucune restauration à annuler ; « invoke up » démarre le cluster.")
    missed_restore.require_cancellable(cluster)
    with steps.step("Données d'avant la restauration remises en place"):
        restore_state.write(cluster, copy.pod, CANCELLING)
        missed_restore.remove_copies(cluster, _nodes(cluster))
        roles = {node: run_on_node(cluster, node, PUT_BACK).strip() for node in _nodes(cluster)}
        for node in _nodes(cluster):
            restore_state.write(cluster, node, "")
            snapshot.forget(cluster, node)
    if not any(roles.values()):
        return "Le cluster reste arrêté, sans données : « invoke restore » avec un autre moment."
    primaries = [node for node, role in roles.items() if role == PatroniRole.PRIMARY]
    if len(primaries) == 1:
        # Start the former primary first: it stopped last, and a replica may lack its last commits.
        startup.prepare(cluster, steps)
        missed_restore.release_cancelled(cluster)
        startup.start_primary(cluster, primaries[0])
    resumption.resume_service(cluster, steps)
    return "Le cluster sert de nouveau ses données d'avant la restauration."


def _keep_former(cluster: Cluster) -> None:
    """Rename the data that were set aside, to keep them until `restore.forget`."""
    for node in _nodes(cluster):
        run_on_node(cluster, node, KEEP_FORMER)


def _refuse_full(cluster: Cluster, size: int) -> None:
    """Raise CitadelleError unless the current and the restored data fit side by side."""
    advice = (
        "Les données d'aujourd'hui y restent : faites de la place, ou retrouvez celles d'alors à "
        "côté (--aside)."
    )
    for node in _nodes(cluster):
        image = cluster.topology.there(images.name(cluster.topology, "pg"), node)
        needed = size - int(run_on_node(cluster, node, RESTORED_BYTES))
        refuse_full(image, f"{cluster.name}_data-{node}", needed, advice)


def nodes_with_former_data(cluster: Cluster) -> list[str]:
    """Return the nodes that still keep the data from before a restore."""
    script = f"if [ -e {FORMER} ]; then echo yes; fi"
    return [node for node in _nodes(cluster) if run_on_node(cluster, node, script).strip()]


def forget_former(cluster: Cluster) -> None:
    """Delete the data from before the last restore."""
    for node in nodes_with_former_data(cluster):
        run_on_node(cluster, node, f"rm -rf {FORMER}")
        console.print(f"{node} : données d'avant la restauration supprimées.")

"""Upgrade PostgreSQL in place to a new major version, rehearse that on a backup, or roll it back.

PgBouncer pauses its clients while pg_upgrade converts the primary's files. The replicas are then
copied from it again. The synchronous replica keeps its former data, for a rollback.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial

from citadelle.apply import startup
from citadelle.apply.checks import version_check
from citadelle.apply.components import readiness
from citadelle.apply.plan import planner
from citadelle.apply.state import unlogged
from citadelle.apply.switchover.pause import Pause
from citadelle.backup import backups
from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count, decimal
from citadelle.base.progress import Steps, console, warn
from citadelle.clients import engine, postgres
from citadelle.clients.oneoff.confined import labels
from citadelle.clients.patroni import Patroni
from citadelle.databases import collations, extensions
from citadelle.deploy import containers, images, validate
from citadelle.deploy.images import image_build
from citadelle.machines import data_volumes
from citadelle.model.cluster import Cluster
from citadelle.model.settings import FIELDS, MAJOR
from citadelle.model.topology.disk_layout import wal
from citadelle.observe import status
from citadelle.observe.operations import upgrade_state
from citadelle.observe.operations.upgrade_state import FORMER, TRASH, Change, Stage
from citadelle.recovery import resumption
from citadelle.recovery.access import enforcement, snapshot
from citadelle.recovery.access.report import show
from citadelle.recovery.restore import target
from citadelle.recovery.restore.copies import Copy
from citadelle.recovery.upgrade import pg_upgrade, relaunch
from citadelle.recovery.upgrade.pg_upgrade import DataDirectory, drop_triggers
from citadelle.shared.data_paths import PGDATA

RESTORE_FORMER = shell.load(
    __file__, "restore_former.sh", former=FORMER, pgdata=PGDATA, trash=TRASH
)
DELETE_FORMER = f"if [ -e {FORMER} ]; then rm -rf {TRASH}; mv {FORMER} {TRASH}; fi; rm -rf {TRASH}"
# $1 is the former version. An interrupted upgrade may have left its data in PGDATA.
HAS_FORMER = f"""
if [ -e {FORMER}/global/pg_control ] || [ "$(cat {PGDATA}/PG_VERSION)" = "$1" ]; then echo oui; fi
"""
SIZE = "SELECT sum(pg_database_size(oid)) FROM pg_database;"

UPGRADED, ANALYZED = "pg_upgrade", "Extensions, statistiques"


def with_version(cluster: Cluster, version: str) -> Cluster:
    """Return the cluster with another major version, without changing .env.

    Raises:
        CitadelleError: if the version is not supported.
    """
    try:
        FIELDS[MAJOR].metadata["parse"](version)
    except ValueError as error:
        raise CitadelleError(f"PostgreSQL {error}.") from None
    return cluster.with_settings(pg_major=version)


def prepare_images(cluster: Cluster, new: Cluster, steps: Steps) -> None:
    """Build and send the new images; CitadelleError if they are vulnerable or lack a library."""
    version_check.require_next(cluster.settings.pg_major, new.settings.pg_major)
    # Rebuild the vulnerable images of an earlier attempt: the mirror may have a fix by now.
    old = images.name(new.topology, "pg") in images.known() and version_check.missing_fixes(new)
    image_build.build(new, steps, anew=bool(old))
    if reason := version_check.missing_fixes(new):
        raise CitadelleError(f"{reason}. Rien n'a été touché : relancez ensuite.")
    validate.settings(new)
    extensions.require_libraries(cluster.topology, Patroni(cluster).require_leader(), new.topology)
    image_build.send(new, steps)


def run(
    cluster: Cluster, version: str, steps: Steps, confirm: Callable[[str], None] = lambda _: None
) -> None:
    """Upgrade to this version, or resume an interrupted upgrade.

    ``confirm`` is told of the databases that will stay closed, and raises to refuse.

    Raises:
        CitadelleError: before any change, if the cluster is unhealthy or an earlier upgrade can
            still be rolled back. If pg_upgrade fails, the former version serves again.
    """
    interrupted = _interrupted(cluster, version)
    change = interrupted or _begin(cluster, version, steps, confirm)
    old = with_version(cluster, change.before)
    new = with_version(cluster, version)
    if change.stage is Stage.FORTH:
        providers = collations.library_changes(old.topology, new.topology)
        with relaunch.pause_clients(old, change, steps, resumed=bool(interrupted)) as held:
            _upgrade(old, new, change, held, steps)
            change = dataclasses.replace(change, stage=Stage.AHEAD)
            relaunch.serve_from(new, change.node, change, steps, providers)
            failed = _open_databases(new, change, held, steps)
            relaunch.wait_replica(new, held, steps)
    else:
        relaunch.reclone_replicas(new, change.before, {change.kept: FORMER}, steps)
        failed = _reindex(new, steps)
    _finish(new, steps)
    collations.raise_if_failed(failed, f"invoke upgrade --to {version}")
    upgrade_state.save(cluster.home, dataclasses.replace(change, stage=Stage.KEPT))


def _open_databases(new: Cluster, change: Change, held: Pause, steps: Steps) -> list[str]:
    """Resume the writers of each database once its text indexes are right; return the errors."""
    run = collations.on_primary(new)
    indexes = collations.outdated(run)
    closed = set(indexes)

    def opened(name: str) -> None:
        closed.remove(name)
        relaunch.resume_writers(new, held, closed)

    relaunch.resume_writers(new, held, closed)
    relaunch.reclone_replicas(new, change.before, {change.kept: FORMER}, steps)
    return collations.rebuild(run, indexes, steps, opened)


def _reindex(cluster: Cluster, steps: Steps) -> list[str]:
    """Rebuild the text indexes that are still outdated, and return the errors."""
    readiness.wait_primary(cluster)
    run = collations.on_primary(cluster)
    return collations.rebuild(run, collations.outdated(run), steps)


def roll_back(cluster: Cluster, steps: Steps, *, discard_unlogged: bool = False) -> None:
    """Roll back to the data from before the upgrade; every write since then is lost.

    Raises:
        CitadelleError: before any change, if those data no longer exist.
    """
    served = [Stage.FORTH] if cluster.settings.pg_major == _require_change(cluster).to else []
    change = _require_stage(cluster, Stage.AHEAD, Stage.BACK, Stage.UNDONE, *served)
    old, resumed = with_version(cluster, change.before), change.stage is Stage.BACK
    if change.stage not in (Stage.BACK, Stage.UNDONE):
        if not data_volumes.run_on_node(
            cluster, change.kept, f"set -- {change.before}\n{HAS_FORMER}"
        ).strip():
            raise CitadelleError(
                f"{change.kept} n'a plus les données de PostgreSQL {change.before}."
            )
        if change.stage is Stage.KEPT:
            planner.refuse_pending(cluster)
        # The former data are a replica's, which never had the rows of UNLOGGED tables.
        unlogged.check(cluster, Patroni(cluster).leader(), accepted=discard_unlogged)
        change = dataclasses.replace(change, stage=Stage.BACK)
    image_build.build(old, steps)
    # PG_SETTINGS may contain parameters that only the newer version knows.
    validate.settings(old)
    image_build.send(old, steps)
    if change.stage is Stage.BACK:
        if not resumed or Patroni(cluster).major() == change.to:
            today = snapshot.latest(cluster, change.kept, change.moment.timestamp())
            snapshot.store(old, change.kept, snapshot.Stored(today))
        with relaunch.pause_clients(cluster, change, steps, resumed=resumed) as held:
            relaunch.stop(cluster, steps, whole=False)
            with steps.step(f"{change.kept} : données de PostgreSQL {change.before}"):
                data_volumes.run_on_node(old, change.kept, RESTORE_FORMER)
            change = dataclasses.replace(change, stage=Stage.UNDONE)
            relaunch.serve_from(old, change.kept, change, steps)
            relaunch.resume_writers(old, held)
            relaunch.reclone_replicas(old, change.to, {}, steps)
            relaunch.wait_replica(old, held, steps)
    else:
        if (
            data_volumes.run_on_node(old, change.node, data_volumes.VERSION).strip()
            == change.before
        ):
            # Its machine died during pg_upgrade.
            _data_directory(old, change).undo(change.before)
        relaunch.reclone_replicas(old, change.to, {}, steps)
    failed = _reindex(old, steps)
    _finish(old, steps)
    collations.raise_if_failed(failed, "invoke upgrade --back")
    show(snapshot.load(old, change.kept).report)
    snapshot.forget(old, change.kept)
    upgrade_state.forget(cluster.home)


def keep(cluster: Cluster) -> Change:
    """Delete the data from before the upgrade, and return the finished change."""
    change = _require_stage(cluster)
    data_volumes.run_on_node(cluster, change.kept, DELETE_FORMER)
    upgrade_state.forget(cluster.home)
    return change


def _interrupted(cluster: Cluster, version: str) -> Change | None:
    """Return the upgrade to resume, if any; raise CitadelleError if another is unfinished."""
    change = upgrade_state.load(cluster.home)
    if change is None:
        return None
    if change.to != version or change.stage not in (Stage.FORTH, Stage.AHEAD):
        raise CitadelleError(f"{change.message}.")
    untouched = cluster.settings.pg_major == change.before and Patroni(cluster).leader()
    if change.stage is Stage.FORTH and untouched:
        # It was interrupted before PostgreSQL stopped. Start over, as the roles may have changed.
        upgrade_state.forget(cluster.home)
        return None
    return change


def _require_change(cluster: Cluster) -> Change:
    change = upgrade_state.load(cluster.home)
    if change is None:
        raise CitadelleError("Aucun changement de version à garder ni à défaire.")
    return change


def _require_stage(cluster: Cluster, *stages: Stage) -> Change:
    """Return the recorded upgrade; CitadelleError unless it is done or at one of these stages."""
    change = _require_change(cluster)
    if change.stage not in (Stage.KEPT, *stages):
        raise CitadelleError(change.message)
    return change


def _begin(cluster: Cluster, version: str, steps: Steps, confirm: Callable[[str], None]) -> Change:
    """Check the cluster and return the upgrade to run; raise CitadelleError if it is unsafe."""
    before, new = cluster.settings.pg_major, with_version(cluster, version)
    if int(version) <= int(before):
        raise CitadelleError(f"Les données sont déjà de PostgreSQL {before}.")
    planner.refuse_pending(cluster)
    # Build first: the leader may change during a build of several minutes.
    prepare_images(cluster, new, steps)
    image_build.build(cluster, steps)
    providers = collations.library_changes(cluster.topology, new.topology)
    if closure := collations.announcement(collations.on_primary(cluster), providers):
        confirm(f"PostgreSQL {version} trie le texte autrement : {closure}.")
    # pg_upgrade would lose the sign that an index is already outdated.
    collations.ensure(collations.on_primary(cluster), steps)
    with steps.step("Cluster sain, place pour les données de maintenant"):
        seen = status.health(cluster).require()
        kept = next(m.name for m in seen.members if m.is_sync_standby)
        leader = str(seen.leader)
        size = int(postgres.run_sql(cluster.topology, leader, SIZE))
        image = cluster.topology.there(images.name(cluster.topology, "pg"), kept)
        advice = "Les données de maintenant y sont gardées : faites de la place."
        data_volumes.refuse_full(image, f"{cluster.name}_data-{kept}", size, advice)
    drop_triggers(collations.on_primary(cluster))
    return Change(before, version, leader, kept, datetime.now(UTC).isoformat(timespec="seconds"))


def _data_directory(cluster: Cluster, change: Change) -> DataDirectory:
    """Return the data directory that pg_upgrade works on."""
    image = cluster.topology.there(images.name(cluster.topology, "pg"), change.node)
    own = wal(cluster.topology, change.node)
    return DataDirectory(cluster, image, f"{cluster.name}_data-{change.node}", own)


def _upgrade(old: Cluster, new: Cluster, change: Change, held: Pause, steps: Steps) -> None:
    """Run pg_upgrade on the primary; if it fails, make the former version serve again."""
    data = _data_directory(new, change)
    try:
        relaunch.stop(old, steps, whole=True)
        with steps.step(f"pg_upgrade : PostgreSQL {change.before} → {change.to}"):
            data.upgrade(change.before, change.to)
    except CitadelleError as error:
        if containers.unreachable(old, [change.node]):
            text = relaunch.serve_without(old, change, held, steps)
            raise CitadelleError(f"{error}\n{text}") from None
        if not data.undo(change.before):
            raise
        upgrade_state.forget(old.home)
        startup.start_primary(old, change.node)
        relaunch.admit_clients(old, change.node, steps)
        held.resume()
        resumption.resume_service(old, Steps())
        raise CitadelleError(
            f"{error}\nPostgreSQL {change.before} sert comme avant, rien n'est perdu."
        ) from None
    data.take()


def _finish(cluster: Cluster, steps: Steps) -> None:
    """Run the steps that clients need not wait for."""
    startup.prepare(cluster, steps)
    backups.open_repository(cluster, steps)
    with steps.step(ANALYZED) as report:
        problems = pg_upgrade.update_and_analyze(collations.on_primary(cluster), report)
    with steps.step("Réplicas copiés du primaire") as report:
        readiness.wait_replicas(cluster, report)
    problems += enforcement.start_cluster(cluster, steps)
    if cluster.topology.backup:
        with steps.step("Sauvegarde de cette version") as report:
            backups.take(cluster, "full", report)
    warn(*problems)


@dataclass(frozen=True)
class Rehearsal:
    """The result of a rehearsal: the data size in bytes, and seconds per step title."""

    size: int
    durations: dict[str, float]
    # The maintenance statements that failed, with their reasons, in French.
    refused: list[str]


def rehearse(cluster: Cluster, version: str, steps: Steps) -> Rehearsal:
    """Run the upgrade on a restored copy, without touching the cluster.

    Raises:
        CitadelleError: with pg_upgrade's reason, or earlier if the copy lacks disk space.
    """
    backups.require(cluster.topology)
    # The copy runs on the current images, then on the new version's, which are built beside them.
    planner.refuse_pending(cluster)
    new = with_version(cluster, version)
    prepare_images(cluster, new, steps)
    node = f"{cluster.topology.backup[0]}-version"
    volume = cluster.topology.there(f"{cluster.name}_{node}", node)
    name = cluster.topology.container(node)
    copy = Copy(cluster, name, volume)
    upgraded = Copy(new, name, volume)
    image = new.topology.there(images.name(new.topology, "pg"), node)
    backups.flush_and_check(cluster)
    plan = target.plan(copy.source)
    size = plan["size"]
    copy.remove()
    engine.volumes.create(volume, labels(cluster))
    try:
        data_volumes.refuse_full(image, volume, size, "La copie d'essai y va : faites de la place.")
        copy.start(plan)
        copy.wait(steps)
        drop_triggers(copy.sql)
        copy.stop()
        with steps.step(UPGRADED):
            data = DataDirectory(new, image, volume)
            data.upgrade(cluster.settings.pg_major, version)
            data.take()
        upgraded.start(plan, fresh=False)
        upgraded.wait(Steps())
        run = partial(upgraded.sql, seconds=collations.SECONDS)
        collations.forget_versions(run, collations.library_changes(cluster.topology, new.topology))
        failed = collations.rebuild(run, collations.outdated(run), steps)
        collations.raise_if_failed(failed, f"invoke upgrade --to {version} --rehearse")
        with steps.step(ANALYZED) as report:
            refused = pg_upgrade.update_and_analyze(run, report)
    finally:
        copy.remove()
    return Rehearsal(size, dict(steps.durations), refused)


def show_rehearsal(seen: Rehearsal) -> None:
    """Print what to expect from the real upgrade."""
    console.print(
        f"{count(seen.size / 2**20)} Mio : pg_upgrade en {decimal(seen.durations[UPGRADED])} s. "
        "Les clients du pooler attendront une vingtaine de secondes de plus, pour l'arrêt et le "
        "départ."
    )
    if seconds := seen.durations.get(collations.TITLE):
        console.print(
            f"Les index de textes ont été refaits en {decimal(seconds)} s : chaque base concernée "
            "restera fermée jusqu'à la fin des siens."
        )
    for reason in seen.refused:
        warn(f"Pas refait : {reason}")

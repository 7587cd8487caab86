"""`invoke upgrade`: another major version of PostgreSQL, where the data are.

The poolers hold their clients. The primary's files go over to the new version; the replicas are
copied from it anew. The synchronous one keeps its data of before: they are the way back.
"""

from __future__ import annotations

import dataclasses
from datetime import UTC, datetime

from citadelle.apply import bootstrap, readiness
from citadelle.apply.plan import planner
from citadelle.apply.switchover.pause import Pause
from citadelle.backup import backups
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain
from citadelle.clients import postgres
from citadelle.clients.confined import Confined
from citadelle.clients.patroni import Patroni
from citadelle.databases import collations, extensions
from citadelle.deploy import containers, image_build, images, validate
from citadelle.machines import data_volumes
from citadelle.machines.data_volumes import DATA, PGDATA
from citadelle.model.cluster import Cluster
from citadelle.model.settings import FIELDS, MAJOR
from citadelle.model.topology.disk_layout import wal
from citadelle.observe import status
from citadelle.observe.operations import upgrade_state
from citadelle.observe.operations.upgrade_state import Change, Stage
from citadelle.recovery.upgrade import reindex, relaunch
from citadelle.recovery.upgrade.pg_upgrade import Files, drop_triggers
from citadelle.recovery.upgrade.relaunch import LEFT

FORMER = f"{DATA}/avant-version"
RETURN = f"""
if [ -e {FORMER} ]; then
  if [ -e {PGDATA} ]; then rm -rf {LEFT}; mv {PGDATA} {LEFT}; fi
  mv {FORMER} {PGDATA}
fi
"""
GIVE_UP = f"if [ -e {FORMER} ]; then rm -rf {LEFT}; mv {FORMER} {LEFT}; fi; rm -rf {LEFT}"
# $1: their version. Cut short, a change may have left them where they were.
PRESENT = f"""
if [ -e {FORMER}/global/pg_control ] || [ "$(cat {PGDATA}/PG_VERSION)" = "$1" ]; then echo oui; fi
"""
SIZE = "SELECT sum(pg_database_size(oid)) FROM pg_database;"


def of_version(cluster: Cluster, version: str) -> Cluster:
    """Return the cluster as it is with another major version; .env does not change.

    Raises:
        CitadelleError: for a version that there are no images of.
    """
    try:
        FIELDS[MAJOR].metadata["parse"](version)
    except ValueError as error:
        raise CitadelleError(f"PostgreSQL {error}.") from None
    return cluster.with_settings(pg_major=version)


def ready(cluster: Cluster, new: Cluster, steps: Steps) -> None:
    """Have the next version's images; CitadelleError when unsafe, or without a library in use."""
    own = [images.name(new.topology, stage) for stage in reversed(images.WITH_POSTGRESQL)]
    # Of an earlier attempt: Debian may have a newer one by now.
    old = images.known().issuperset(own) and _flawed(new)
    image_build.build(new, steps, anew=bool(old))
    if reason := _flawed(new):
        raise CitadelleError(f"{reason}, que Debian n'a pas encore. Rien n'a été touché.")
    validate.settings(new)
    extensions.require_libraries(cluster.topology, Patroni(cluster).require_leader(), new.topology)
    image_build.send(new, steps)


def _flawed(new: Cluster) -> str | None:
    """Return what the PostgreSQL of its image lacks, if anything."""
    program, image = f"{new.settings.pg_bin}/postgres", images.name(new.topology, "pg")
    said = Confined(image).run(program, "--version")  # « postgres (PostgreSQL) 18.7 (Debian… »
    return upgrade_state.flawed(said.partition(") ")[2])


def run(cluster: Cluster, version: str, steps: Steps) -> None:
    """Change the version, or take up a change that was interrupted.

    Raises:
        CitadelleError: before anything is touched when the cluster is not healthy or there is a way
            back from another change; with the former version serving when pg_upgrade says no.
    """
    known = _interrupted(cluster, version)
    change = known or _begin(cluster, version, steps)
    old, new = of_version(cluster, change.before), of_version(cluster, version)
    if change.stage is Stage.FORTH:
        with relaunch.held(old, change, steps, resumed=bool(known)) as held:
            _upgrade(old, new, change, held, steps)
            change = dataclasses.replace(change, stage=Stage.AHEAD)
            relaunch.serve(new, change.node, change, held, steps)
            relaunch.follow(new, change.before, {change.kept: FORMER}, steps)
            relaunch.wait_reader(new, held, steps)
    else:
        relaunch.follow(new, change.before, {change.kept: FORMER}, steps)
    _settle(new, steps, f"invoke upgrade --to {version}")
    upgrade_state.save(cluster.home, dataclasses.replace(change, stage=Stage.KEPT))


def back(cluster: Cluster, steps: Steps) -> None:
    """Go back to the data of before; what was written since is lost.

    Raises:
        CitadelleError: before anything is touched when they are no more.
    """
    served = [Stage.FORTH] if cluster.settings.pg_major == _known(cluster).to else []
    change = _over(cluster, Stage.AHEAD, Stage.BACK, Stage.UNDONE, *served)
    old, resumed = of_version(cluster, change.before), change.stage is Stage.BACK
    if change.stage not in (Stage.BACK, Stage.UNDONE):
        if not data_volumes.within(
            cluster, change.kept, f"set -- {change.before}\n{PRESENT}"
        ).strip():
            raise CitadelleError(
                f"{change.kept} n'a plus les données de PostgreSQL {change.before}."
            )
        if change.stage is Stage.KEPT:
            planner.refuse_pending(cluster)
        change = dataclasses.replace(change, stage=Stage.BACK)
    image_build.build(old, steps)
    # PG_SETTINGS may have what only the newer version knows.
    validate.settings(old)
    image_build.send(old, steps)
    if change.stage is Stage.BACK:
        with relaunch.held(cluster, change, steps, resumed=resumed) as held:
            relaunch.stop(cluster, steps, whole=False)
            with steps.step(f"{change.kept} : données de PostgreSQL {change.before}"):
                data_volumes.within(old, change.kept, RETURN)
            change = dataclasses.replace(change, stage=Stage.UNDONE)
            relaunch.serve(old, change.kept, change, held, steps)
            relaunch.follow(old, change.to, {}, steps)
            relaunch.wait_reader(old, held, steps)
    else:
        if data_volumes.within(old, change.node, data_volumes.VERSION).strip() == change.before:
            # Its machine died at work.
            _files(old, change).undo(change.before)
        relaunch.follow(old, change.to, {}, steps)
    _settle(old, steps, "invoke upgrade --back")
    upgrade_state.forget(cluster.home)


def keep(cluster: Cluster) -> Change:
    """Delete the data of before; return the change that is over."""
    change = _over(cluster)
    data_volumes.within(cluster, change.kept, GIVE_UP)
    upgrade_state.forget(cluster.home)
    return change


def _interrupted(cluster: Cluster, version: str) -> Change | None:
    """Return the change to take up; CitadelleError when another one is not over."""
    change = upgrade_state.load(cluster.home)
    if change is None:
        return None
    if change.to != version or change.stage not in (Stage.FORTH, Stage.AHEAD):
        raise CitadelleError(f"{next(upgrade_state.warnings(cluster.home))}.")
    untouched = cluster.settings.pg_major == change.before and Patroni(cluster).leader()
    if change.stage is Stage.FORTH and untouched:
        # Cut short before PostgreSQL stopped: who leads and who follows may be others by now.
        upgrade_state.forget(cluster.home)
        return None
    return change


def _known(cluster: Cluster) -> Change:
    change = upgrade_state.load(cluster.home)
    if change is None:
        raise CitadelleError("Aucun changement de version à garder ni à défaire.")
    return change


def _over(cluster: Cluster, *stages: Stage) -> Change:
    """Return the change that can be kept or undone, done or at one of these stages."""
    change = _known(cluster)
    if change.stage not in (Stage.KEPT, *stages):
        raise CitadelleError(change.again)
    return change


def _begin(cluster: Cluster, version: str, steps: Steps) -> Change:
    """Return what will be done; raise CitadelleError when it must not."""
    before, new = cluster.settings.pg_major, of_version(cluster, version)
    if int(version) <= int(before):
        raise CitadelleError(f"Les données sont déjà de PostgreSQL {before}.")
    planner.refuse_pending(cluster)
    # First: who leads may be another one after a build of some minutes.
    ready(cluster, new, steps)
    with steps.step("Cluster sain, place pour les données de maintenant"):
        seen = status.health(cluster).require()
        kept = next(m.name for m in seen.members if m.role == "sync_standby")
        leader = str(seen.leader)
        size = int(postgres.run_sql(cluster.topology, leader, SIZE))
        image = cluster.topology.there(images.name(cluster.topology, "pg"), kept)
        advice = "Les données de maintenant y sont gardées : faites de la place."
        data_volumes.refuse_full(image, f"{cluster.name}_data-{kept}", size, advice)
    drop_triggers(collations.on_primary(cluster))
    return Change(before, version, leader, kept, datetime.now(UTC).isoformat(timespec="seconds"))


def _files(cluster: Cluster, change: Change) -> Files:
    """Return those that pg_upgrade works on."""
    image = cluster.topology.there(images.name(cluster.topology, "pg"), change.node)
    own = wal(cluster.topology, change.node)
    return Files(cluster, image, f"{cluster.name}_data-{change.node}", own)


def _upgrade(old: Cluster, new: Cluster, change: Change, held: Pause, steps: Steps) -> None:
    """Give the primary's files to the new version; the former one serves on when that fails."""
    data = _files(new, change)
    try:
        relaunch.stop(old, steps, whole=True)
        with steps.step(f"pg_upgrade : PostgreSQL {change.before} → {change.to}"):
            data.upgrade(change.before, change.to)
    except CitadelleError as error:
        if containers.silent(old, [change.node]):
            said = relaunch.serve_without(old, change, held, steps)
            raise CitadelleError(f"{error}\n{said}") from None
        if not data.undo(change.before):
            raise
        upgrade_state.forget(old.home)
        bootstrap.start_primary(old, change.node)
        relaunch.admit(old, change.node, steps)
        held.resume()
        bootstrap.up(old)
        raise CitadelleError(
            f"{error}\nPostgreSQL {change.before} sert comme avant, rien n'est perdu."
        ) from None
    data.take()


def _settle(cluster: Cluster, steps: Steps, again: str) -> None:
    """Do what clients need not wait for; indexes first, which may not be in order."""
    bootstrap.prepare(cluster, steps)
    backups.open_repository(cluster, steps)
    with steps.step("Index de textes, extensions, statistiques") as tell:
        indexes, problems = reindex.run(collations.on_primary(cluster), tell)
    with steps.step("Réplicas copiés du primaire") as tell:
        readiness.wait_replicas(cluster, tell)
    steps.durations += bootstrap.up(cluster).durations
    if cluster.topology.backup:
        with steps.step("Sauvegarde de cette version") as tell:
            backups.take(cluster, "full", tell)
    for problem in problems:
        console.print(f"[yellow]![/] {plain(problem)}")
    collations.refuse(indexes, again)

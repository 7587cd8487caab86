"""Test that restores follow the right timeline and lack no WAL after two events in a row."""

from contextlib import nullcontext
from datetime import UTC, datetime

import pytest

from citadelle.backup import backups, timelines
from citadelle.base.progress import Steps
from citadelle.clients import engine, etcd, pgbackrest
from citadelle.clients.patroni import Patroni
from citadelle.lab import restore_drill
from citadelle.lab.faults import containers, drills
from citadelle.lab.faults.catalogue import named
from citadelle.lab.load import cluster_checks
from citadelle.lab.load.mixed_workload import SPREAD_CHECKPOINT
from citadelle.machines import data_volumes
from citadelle.recovery.dr import failback, promote
from citadelle.recovery.restore import target
from citadelle.shared.data_paths import DATA, PGDATA
from tests.resilience._scene import until

pytestmark = pytest.mark.disruptive
SEGMENT = "INSERT INTO public.kept VALUES (0); SELECT pg_walfile_name(pg_switch_wal());"


def restored_row_count(scene, **options):
    """Restore the latest state into an isolated copy, and count the test table's rows."""
    with restore_drill.isolated_copy(scene.cluster) as copy:
        copy.start(target.plan(copy.source, **options))
        copy.wait(Steps())
        return int(
            copy.sql("SELECT count(*) FROM public.kept", scene.cluster.settings.app_database)
        )


def timeline(scene, node):
    """Return a node's timeline, as its Patroni reports it."""
    return Patroni(scene.cluster).state(node)["timeline"]


def make_stray_timeline(scene):
    """Promote the remote replica during a pause, and write on both; return its timeline."""
    assert cluster_checks.replication_problems(scene.cluster) == []
    scene.task("patronictl", "--arguments", "pause --wait")
    try:
        scene.sql(scene.remote, "SELECT pg_promote()")
        segment = scene.sql(scene.remote, SEGMENT)
        until(
            lambda: not [*backups.dropped_segment_warnings(scene.cluster.topology, segment)],
            "Essai archivé",
        )
    finally:
        scene.task("patronictl", "--arguments", "resume --wait")
    scene.write("INSERT INTO kept SELECT generate_series(2, 100)")
    scene.wait_healthy()
    return int(segment[:8], 16)


def test_trial_promotion(scene, monkeypatch):
    """The repository alone reveals the stray timeline, and the next failover skips its number."""
    monkeypatch.setattr("citadelle.backup.restore_source.Source.leader", lambda _: 0)
    known, stray = cluster_checks.archive_gaps(scene.cluster), make_stray_timeline(scene)

    assert f"timeline {stray}" in scene.task("backup.check", code=1)
    assert stray in scene.status()["backups"]["stray_timelines"]
    assert (restored_row_count(scene), restored_row_count(scene, timeline=stray)) == (100, 2)

    containers.kill(scene, *containers.pod(scene.primary))
    scene.wait_promoted(scene.standby)
    containers.revive(scene)
    scene.wait_healthy()
    scene.write("INSERT INTO kept VALUES (101)")
    assert timeline(scene, scene.standby) == stray + 1
    assert cluster_checks.archive_problems(scene.cluster, known) == []
    assert restored_row_count(scene) == 101
    scene.task("backup")
    assert f"timeline {stray}" in scene.task("backup.check")


@pytest.mark.slow
def test_repair_beside_a_stray_timeline(scene):
    """The delta restore uses a backup that is not an ancestor of the highest timeline."""
    make_stray_timeline(scene)
    scene.task("backup")
    since, (fault,) = datetime.now(UTC), named("replica-abime")
    fault.inject(scene)
    fault.restore(scene)

    assert "inconnu" in scene.task("audit", code=1)  # the audit runs without that replica
    until(lambda: "created using delta" in scene.log(scene.standby, since), "Restauration delta")
    scene.wait_healthy()
    assert scene.sql(scene.standby, "SELECT count(*) FROM public.kept") == "100"


@pytest.mark.parametrize(
    "holder", ["former primary", pytest.param("standbys", marks=pytest.mark.slow)]
)
def test_failover_while_the_repository_is_away(scene, holder):
    """Either holder alone keeps the unarchived WAL, despite checkpoints that would recycle it."""
    known, since, replicas = (
        cluster_checks.archive_gaps(scene.cluster),
        datetime.now(UTC),
        (scene.standby, scene.remote),
    )
    containers.kill(scene, "backup1")
    scene.sql(scene.primary, SEGMENT * 40 + "CHECKPOINT")
    assert cluster_checks.replication_problems(scene.cluster) == []
    waiting = "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name ~ 'ready$'"
    until(lambda: {scene.sql(node, waiting) for node in replicas} == {"0"}, "Segments gardés")
    for node in replicas:
        scene.sql(node, "CHECKPOINT")
        if holder == "former primary":
            data_volumes.run_on_node(scene.cluster, node, f"rm {DATA}/unarchived/*")
    containers.kill(scene, scene.primary)
    scene.wait_promoted(scene.standby)
    if holder == "former primary":
        engine.cli.docker("start", scene.container(scene.primary))
        until(
            lambda: etcd.read_keys(scene.cluster).complete[1:] == [scene.primary],
            "Réplica synchrone",
        )
        assert "pg_rewind exit code=0" in scene.log(scene.primary, since)
    engine.cli.docker("start", scene.container("backup1"))

    assert cluster_checks.archive_problems(scene.cluster, known) == []
    assert restored_row_count(scene) == 41


@pytest.mark.slow
def test_rewind_from_an_idle_primary(scene):
    """The last record is archive_timeout's WAL switch, and no application writes another."""
    since, start = datetime.now(UTC), "SELECT pg_current_wal_insert_lsn()::text ~ '000028$'"
    containers.kill(scene, scene.primary)
    scene.wait_promoted(scene.standby)
    until(lambda: scene.sql(scene.standby, start) == "t", "Changement de segment")
    engine.containers.start(scene.container(scene.primary))

    until(
        lambda: etcd.read_keys(scene.cluster).complete[1:] == [scene.primary], "Réplica synchrone"
    )
    log = scene.log(scene.primary, since)
    assert ("pg_rewind exit code=0" in log, "attendra" in log) == (True, False)


@pytest.mark.slow
def test_rewind_behind_a_long_checkpoint(scene):
    """Replay starts many segments before the checkpoint record, and other nodes recycle them."""
    since = datetime.now(UTC)
    scene.write("CREATE TABLE dirty AS SELECT generate_series(1, 500000)")
    scene.sql(scene.primary, SPREAD_CHECKPOINT)
    ended = "SELECT checkpoint_lsn - redo_lsn > 2^26 FROM pg_control_checkpoint()"
    containers.kill(scene, "backup1")
    until(lambda: scene.sql(scene.primary, SEGMENT + ended).endswith("t"), "Checkpoint")
    containers.kill(scene, scene.primary)
    scene.wait_promoted(scene.standby)
    engine.cli.docker("start", scene.container(scene.primary))

    until(
        lambda: etcd.read_keys(scene.cluster).complete[1:] == [scene.primary], "Réplica synchrone"
    )
    scene.write("DROP TABLE dirty")
    assert "réparation :" not in scene.log(scene.primary, since)


@pytest.mark.slow
@pytest.mark.parametrize("batch", [pytest.param(False, marks=pytest.mark.variant), True])
def test_site_lost_then_the_other_restarted(scene, batch):
    """The remote replica has missed a switchover and a row, which the repository has.

    If a ``batch`` with many savepoints was running, the replica cannot even accept connections.
    """
    cluster = scene.cluster
    with scene.savepoints() if batch else nullcontext():
        scene.sql(scene.primary, "CHECKPOINT")
        assert cluster_checks.replication_problems(cluster) == []
        scene.sql(scene.remote, "CHECKPOINT")
        containers.kill(scene, scene.remote)
        if not batch:
            scene.task("switchover")
        scene.write("INSERT INTO kept VALUES (2)")
        used = int(backups.flush(cluster)[:8], 16)
        containers.kill(scene, *drills.site(cluster.topology, remote=False))
    survivors = drills.site(cluster.topology, remote=True)
    engine.cli.docker("restart", "--time=1", *map(scene.container, survivors), seconds=120)

    said = scene.task("status", code=1)
    assert ("invoke dr.promote" in said, said.count("✘")) == (True, 1)
    assert "invoke dr.promote" in scene.task("doctor", code=2)
    try:
        scene.task("dr.promote", "--confirm", f"promouvoir {scene.remote}, dc1 est perdu")
        assert scene.rows() == [1, 2]
        assert timeline(scene, scene.remote) > used + promote.UNSEEN_TIMELINES
        scene.write("INSERT INTO kept VALUES (3)")
    finally:
        failback.run(cluster, Steps(), lambda sentence: sentence)
    backups.flush(cluster)
    assert restored_row_count(scene) == 3
    assert used not in timelines.observe(cluster.topology).strays


@pytest.mark.slow
def test_damaged_page_met_by_a_backup(scene):
    """The page is damaged on the node that backups read from."""
    node, topology = scene.remote, scene.cluster.topology
    path = scene.frozen_table_file()
    assert cluster_checks.replication_problems(scene.cluster) == []
    scene.sql(node, "CHECKPOINT")
    damage = f"echo abîmé | dd of={PGDATA}/{path} bs=1 seek=4000 conv=notrunc"
    data_volumes.run_on_node(scene.cluster, node, damage)
    before = len(pgbackrest.state(topology)["backups"])

    for task in ("backup", "backup.check", "status"):
        assert f"{node} a des pages abîmées" in scene.task(task, code=1)
    assert [b["error"] for b in pgbackrest.state(topology)["backups"][before:]] == [False]
    assert restored_row_count(scene) == 1
    scene.wait_problem(f"{node} laisse la place de réplica synchrone à un nœud sain")
    scene.wait_alert("PagesAbimees")
    scene.task("node.rebuild", node, "--yes")
    scene.task("backup", "--kind", "complète")

"""Test that a change too large for a machine is refused, and that a small WAL disk never fills."""

import os
from contextlib import contextmanager

import pytest

from citadelle.apply.components import readiness
from citadelle.apply.plan import engine_limits
from citadelle.backup import backups
from citadelle.base.waiting import wait_until
from citadelle.clients import connect, engine, postgres
from citadelle.clients.oneoff import prune_guard
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.model.topology import inventory
from tests.operator import change_env, invoke
from tests.site import _loops

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]
SECONDS = 900
# A quarter of this disk is less than the WAL between two checkpoints, half of max_wal_size.
DISK_MB, FITTING = 1152, "max_wal_size=768MB;max_slot_wal_keep_size=256MB"
# Each round writes about 100 MiB of WAL. Truncating keeps the data small.
ROUNDS, ROWS = 16, 50_000
LOAD = "INSERT INTO public.masse SELECT repeat('a', 2000) FROM generate_series(1, %s)"
BEHIND = """
SELECT slot_name FROM pg_replication_slots
WHERE active AND pg_current_wal_lsn() - restart_lsn > 32 * 1024 * 1024;
"""
STARTED = "SELECT pg_postmaster_start_time();"


def run(cluster, *task, code=0):
    """Run a task that must exit with this code, and return its output on one line."""
    done = invoke(cluster.home, *task, seconds=SECONDS)
    assert done.returncode == code, done.stdout + done.stderr
    return " ".join((done.stdout + done.stderr).split())


@contextmanager
def edited(cluster):
    """Put .env and machines.yml back afterwards."""
    before = {path: path.read_text() for path in (cluster.home.env_file, cluster.home.machines)}
    try:
        yield
    finally:
        for path, text in before.items():
            path.write_text(text)


def test_too_many_open_files_stop_nothing(arena):
    """The refusal names the setting to lower and the limit to raise."""
    image = prune_guard.pod_image(arena.name, arena.topology.machines[0])
    if engine_limits.granted(image, 500_000):
        pytest.skip("ce moteur accorde tout ce qu'un conteneur peut demander")
    before = [postgres.run_sql(arena.topology, node, STARTED) for node in arena.pg]
    with edited(arena):
        change_env(arena.home, PG_SETTINGS="max_files_per_process=500000")
        said = run(arena, "up", code=2)

    assert "Baissez max_files_per_process" in said
    assert "LimitNOFILE=" in said
    assert [postgres.run_sql(arena.topology, node, STARTED) for node in arena.pg] == before


@pytest.fixture
def small(arena, tmp_path):
    """The cluster and its primary, whose WAL is on a disk too small for the default settings."""
    if os.geteuid() != 0:
        pytest.skip("monter un disque demande root")
    leader = Patroni(arena).require_leader()
    node = next(n for n in arena.pg if n != leader and not arena.topology.is_remote(n))
    with _loops.disk(tmp_path, "wal", DISK_MB) as disk:
        try:
            with edited(arena):
                changes = {node: {"disks": {"wal": str(disk.path)}}}
                text = inventory.fill_example(arena.home.machines.read_text(), changes)
                arena.home.machines.write_text(text)
                assert f"Le WAL de {node} peut atteindre" in run(arena, "plan", code=2)
                change_env(arena.home, PG_SETTINGS=FITTING, BACKUP_QUEUE_MB="64")
                run(arena, "up")
                if Patroni(arena).leader() != node:
                    run(arena, "switchover", "--to", node)
                assert [*disk.path.glob(f"{arena.name}/wal-{node}/*/0000*")]
                yield Cluster.load(arena.home), node
        finally:
            readiness.wait_settled(arena)
            run(arena, "up")
            run(arena, "disks.forget", "--yes")


def test_bulk_load_without_a_repository_leaves_the_primary_serving(small):
    """One session writes more WAL than the disk holds; a full disk would have ended it."""
    cluster, node = small
    receiver = cluster.topology.container(cluster.topology.backup[0])

    def behind():
        return postgres.run_sql(cluster.topology, node, BEHIND).strip() or None

    engine.cli.docker("stop", "--time=1", receiver)
    try:
        with connect.connection(cluster, "rw") as rw:
            (first,) = rw.execute("SELECT pg_current_wal_lsn()::text").fetchone()
            rw.execute("CREATE TABLE public.masse (x text STORAGE PLAIN)")
            for _ in range(ROUNDS):
                rw.execute("TRUNCATE public.masse")
                rw.execute(LOAD, [ROWS])
                # A replica that lost its slot would have no repository to catch up from.
                wait_until(behind, "Réplicas à jour", 120)
            (written,) = rw.execute("SELECT pg_current_wal_lsn() - %s::pg_lsn", [first]).fetchone()
        with connect.connection(cluster, "pooled") as pooled:
            (rows,) = pooled.execute("SELECT count(*) FROM public.masse").fetchone()
            pooled.execute("DROP TABLE public.masse")
        leader = Patroni(cluster).leader()
    finally:
        engine.cli.docker("start", receiver)

    assert written > DISK_MB << 20
    assert (leader, rows) == (node, ROWS)
    readiness.wait_settled(cluster)
    backups.flush(cluster)
    run(cluster, "backup")  # this closes the gap in the archive

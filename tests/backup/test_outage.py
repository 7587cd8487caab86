"""Test a repository outage: the cluster serves, its disk does not fill, the WAL gap is reported."""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from citadelle.apply.components import readiness
from citadelle.backup import backups, repository
from citadelle.base.waiting import wait_until
from citadelle.clients import connect, engine, pgbackrest, postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab.load import cluster_checks
from citadelle.model.cluster import Cluster
from tests.busy._operations import succeed
from tests.operator import change_env, invoke

SEGMENT_MB = 16
BEGUN_SECONDS = 30
# PostgreSQL archives each dropped segment in one attempt, and retries for the others.
GIVEN_UP_SECONDS = 120
# docker/backup/keeper.py polls every twenty seconds. These tests may have made two of its backups
# fail: one without a primary, and one, after a minute, without a repository. It then waits for two
# minutes.
CLOSED_SECONDS = 300
# Each run ends a segment, which gives a gigabyte of WAL without writing a gigabyte of data.
ROTATE = "SELECT pg_logical_emit_message(true, 'essai', ''); SELECT pg_switch_wal();\n"
WAITING = "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name ~ 'ready$';"


def is_backing_up(topology):
    """Tell whether pgBackRest holds the lock of a backup."""
    output = pgbackrest.run(topology, "info", "--output=json", seconds=pgbackrest.PROBE_SECONDS)
    return any(stanza["status"]["lock"]["backup"]["held"] for stanza in json.loads(output))


def pending_segments(arena: Cluster) -> int:
    """Return how many segments of WAL wait for the repository."""
    leader = Patroni(arena).leader()
    assert leader is not None
    return int(postgres.run_sql(arena.topology, leader, WAITING))


@pytest.mark.parametrize(
    ("fault", "repair"),
    [("kill", "start"), pytest.param("pause", "unpause", marks=pytest.mark.variant)],
)
def test_primary_lost_during_a_backup(arena: Cluster, fault: str, repair: str) -> None:
    """The backup completes from the other nodes while the lost one is still down."""
    leader = arena.topology.container(Patroni(arena).require_leader())
    before = len(pgbackrest.state(arena.topology)["backups"])
    with ThreadPoolExecutor() as pool:
        taken = pool.submit(backups.take, arena, "full", lambda _: None)
        wait_until(
            lambda: None if is_backing_up(arena.topology) or taken.done() else "pas encore",
            "Sauvegarde en cours",
            BEGUN_SECONDS,
            poll=0.05,
        )
        engine.cli.docker(fault, leader)
        try:
            taken.result(CLOSED_SECONDS)
        finally:
            engine.cli.docker(repair, leader)
            readiness.wait_healthy(arena)

    assert len(pgbackrest.state(arena.topology)["backups"]) > before


def test_stuck_replica_fails_no_backup(arena: Cluster) -> None:
    """The replica nearest to the repository answers, but replays nothing."""
    node = next(node for node in arena.pg if arena.topology.is_remote(node))
    query = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'"
    pid = int(postgres.run_sql(arena.topology, node, query))
    before = len(pgbackrest.state(arena.topology)["backups"])
    engine.execute(arena.topology.container(node), "sh", "-c", f"kill -STOP {pid}")
    try:
        backups.take(arena, "incr", lambda _: None)
    finally:
        # Its monitor may have restarted it by now.
        thaw = f"[ ! -d /proc/{pid} ] || kill -CONT {pid}"
        engine.execute(arena.topology.container(node), "sh", "-c", thaw)

    assert len(pgbackrest.state(arena.topology)["backups"]) > before


@contextmanager
def repository_full(arena: Cluster) -> Iterator[None]:
    """Simulate a full repository disk with a file size limit on the receiving process."""
    receiver = arena.topology.container(arena.topology.backup[0])
    engine.execute(receiver, "prlimit", "--pid=1", "--fsize=1:")
    try:
        yield
    finally:
        engine.execute(receiver, "prlimit", "--pid=1", "--fsize=unlimited:")


def test_full_repository_loses_nothing(arena: Cluster) -> None:
    """The cluster keeps serving, and the pending WAL arrives once there is room."""
    leader = Patroni(arena).leader()
    assert leader is not None
    known = repository.read(pgbackrest.state(arena.topology)).gaps

    def told() -> str | None:
        found = repository.observe(arena.topology, leader)
        return None if found and found.failing is not None else "rien ne manque"

    with repository_full(arena):
        postgres.run_sql(arena.topology, leader, ROTATE * 3)
        with connect.connection(arena, "rw") as connection:
            connection.execute("SELECT pg_logical_emit_message(true, 'essai', '')")
        wait_until(told, "Dépôt plein", BEGUN_SECONDS)

    backups.flush(arena)
    assert repository.read(pgbackrest.state(arena.topology)).gaps == known


@contextmanager
def repository_stopped(arena: Cluster) -> Iterator[None]:
    """Stop the container that receives the WAL."""
    receiver = arena.topology.container(arena.topology.backup[0])
    engine.cli.docker("stop", "--time=1", receiver)
    try:
        yield
    finally:
        engine.cli.docker("start", receiver)


def test_check_names_a_stopped_repository(arena: Cluster) -> None:
    """The runbook of ArchivageEnEchec sends the operator there for the cause."""
    with repository_stopped(arena):
        done = invoke(arena.home, "backup.check")

    assert done.returncode == 2
    assert "backup1, le dépôt, ne tourne pas" in done.stderr


def test_no_wal_is_given_up_while_the_disk_has_room(arena: Cluster) -> None:
    """This holds even when more WAL is pending than the default BACKUP_QUEUE_MB."""
    known, segments = (
        cluster_checks.archive_gaps(arena),
        arena.settings.backup_queue_mb // SEGMENT_MB + 5,
    )
    leader = Patroni(arena).require_leader()
    with repository_stopped(arena):
        postgres.run_sql(arena.topology, leader, ROTATE * segments, seconds=300)
        assert pending_segments(arena) >= segments

    assert cluster_checks.archive_problems(arena, known) == []


@pytest.fixture
def silent(arena: Cluster) -> Iterator[Cluster]:
    """Yield the cluster with its repository stopped and less free space than its reserve."""
    change_env(arena.home, BACKUP_MIN_FREE_MB="999999999")
    succeed(arena, "up")
    with repository_stopped(arena):
        yield arena
    change_env(arena.home, BACKUP_MIN_FREE_MB="0")
    succeed(arena, "up")


def test_silent_repository_costs_no_write_and_no_disk(silent: Cluster) -> None:
    """WAL beyond BACKUP_QUEUE_MB is dropped, and the archiving failure is reported."""
    bound = silent.settings.backup_queue_mb // SEGMENT_MB
    leader = Patroni(silent).leader()
    assert leader is not None
    postgres.run_sql(silent.topology, leader, ROTATE * (bound + 5), seconds=300)

    with connect.connection(silent, "rw") as connection:
        connection.execute("SELECT pg_logical_emit_message(true, 'essai', '')")

    def too_many() -> str | None:
        found = pending_segments(silent)
        return None if found <= bound else f"{found} segments, {bound} au plus"

    wait_until(too_many, "WAL en attente borné", GIVEN_UP_SECONDS)
    found = repository.observe(silent.topology, leader)
    assert found is not None
    assert found.failing is not None


def test_hole_is_closed_by_a_backup(arena: Cluster) -> None:
    """The repository's keeper sees the gap, and takes a backup without being asked."""
    backups.flush(arena)
    found = repository.read(pgbackrest.state(arena.topology))
    assert found.gaps

    def open_hole() -> str | None:
        seen = repository.observe(arena.topology)
        if seen is None:
            return "le dépôt ne répond pas"
        told = backups.warnings(arena.topology, seen)
        return next((line for line in told if "trou dans les archives depuis" in line), None)

    wait_until(open_hole, "Trou refermé", CLOSED_SECONDS)

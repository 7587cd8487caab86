"""Test PITR to the second before a table was deleted: beside the cluster, then in place."""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import psycopg
import pytest

from citadelle.apply import startup
from citadelle.apply.switchover import switchover
from citadelle.backup import backups, repository
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import connect, engine, postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab.load.ledger import Entry, WriteOutcome
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.run import running
from citadelle.machines.data_volumes import run_on_node
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from citadelle.recovery.restore import in_place, side_copy
from citadelle.recovery.restore.copies import Copy, Request
from citadelle.shared.data_paths import PGDATA
from tests.probes.operations import in_progress

# The table is larger than a pipe's buffer: its dump must end even if the load is refused.
PATIENTS = "CREATE TABLE patients AS SELECT n AS dossier FROM generate_series(1, 100000) AS n"
ROWS = """
SELECT client || ' ' || sequence || ' ' || extract(epoch FROM at) FROM public.citadelle_ledger;
"""
WRITING_SECONDS = 5


@dataclass(frozen=True)
class Accident:
    """The times before and after a table was dropped, and the acknowledged writes."""

    before: datetime
    dropped: datetime
    sent: list[Entry]

    @property
    def wanted(self) -> set[tuple[int, int]]:
        """The writes that a restore to ``before`` must contain."""
        limit = self.before.timestamp()
        return {(e.client, e.sequence) for e in self.sent if e.at <= limit}


@pytest.fixture(scope="module")
def accident(arena: Cluster) -> Iterator[Accident]:
    """Take a backup, switch over and drop a table, all while applications write."""
    with connect.connection(arena, "rw") as connection:
        connection.execute("DROP TABLE IF EXISTS patients")
        connection.execute(PATIENTS)
    with running(arena, LoadPlan(threads=4, rate=100)) as load:
        load.wait(WRITING_SECONDS)
        backups.take(arena, "incr", lambda _: None)
        switchover.run(arena, Steps())
        load.wait(WRITING_SECONDS)
        before = datetime.now(UTC)
        time.sleep(1)  # the target is one second before the DROP
        with connect.connection(arena, "rw") as connection:
            connection.execute("DROP TABLE patients")
        dropped = datetime.now(UTC)
        load.wait(WRITING_SECONDS)
        load.ledger.flush()
        sent = [e for e in load.ledger.entries() if e.outcome == WriteOutcome.ACKNOWLEDGED]
    yield Accident(before, dropped, sent)
    with connect.connection(arena, "rw") as connection:
        connection.execute("DROP TABLE IF EXISTS patients")


@pytest.fixture(scope="class")
def copy(arena: Cluster, accident: Accident) -> Iterator[Cluster]:
    """Restore a copy beside the cluster, to the second before the DROP."""
    side_copy.restore(arena, Request(accident.before), Steps())
    yield arena
    side_copy.drop(arena)


def written(rows: str) -> dict[tuple[int, int], float]:
    """Return the writes that a ledger's table has, with the time of each."""
    lines = (line.split() for line in rows.splitlines() if line)
    return {(int(client), int(sequence)): float(at) for client, sequence, at in lines}


def backup_warnings(arena: Cluster) -> list[str]:
    """Return the backup warnings, except the one about the gap that test_outage.py leaves."""
    found = backups.warnings(arena.topology, repository.observe(arena.topology))
    return [line for line in found if "rien ne se restaure entre" not in line]


class TestBeside:
    """The cluster keeps serving while a copy runs beside it."""

    def test_every_write_up_to_the_second_before(self, copy: Cluster, accident: Accident) -> None:
        """The copy has every write acknowledged by then, and no later one."""
        s = copy.settings
        found = written(side_copy.copy_of(copy).sql(ROWS, s.app_database, s.app_user))

        assert accident.wanted - found.keys() == set()
        assert len(accident.wanted) > WRITING_SECONDS * 50
        assert max(found.values()) <= accident.before.timestamp()

    def test_application_enters_the_copy(self, copy: Cluster) -> None:
        """It connects locally over TLS, with the authority that it already trusts."""
        place = {"host": "127.0.0.1", "port": str(side_copy.port(copy))}
        with psycopg.connect(**connect.parameters(copy, "rw") | place) as connection:
            assert connection.execute("SELECT count(*) FROM patients").fetchone() == (100000,)

    def test_table_comes_back(self, copy: Cluster) -> None:
        """The table returns to the live cluster, where a second restore sets it aside."""
        assert side_copy.restore_table(copy, "public.patients") == []
        (kept,) = side_copy.restore_table(copy, "public.patients")

        with connect.connection(copy, "rw") as connection:
            connection.execute(f"DROP SCHEMA {kept} CASCADE")
            assert connection.execute("SELECT count(*) FROM patients").fetchone() == (100000,)

    def test_cluster_did_not_notice(self, copy: Cluster) -> None:
        assert status.observe(copy).problems() == []
        assert backup_warnings(copy) == []


def test_moment_before_the_first_backup_is_refused(arena: Cluster) -> None:
    """The message gives the nearest time that can be restored."""
    with pytest.raises(CitadelleError, match="au plus près après"):
        side_copy.restore(arena, Request(datetime.now(UTC) - timedelta(days=400)), Steps())


def test_whole_cluster_goes_back(
    arena: Cluster, accident: Accident, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The replicas follow, and the former data are kept until `restore.forget`.

    The restore is interrupted during the replay, then before the primary starts.
    """
    with monkeypatch.context() as interrupted:
        interrupted.setattr(Copy, "wait", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            in_place.run(arena, Request(accident.before), lambda _: None, Steps())
    with pytest.raises(CitadelleError, match="restauration est inachevée"):
        startup.start(arena, Steps())
    assert in_progress(arena) == {"restore": f'invoke restore --to "{accident.before}"'}
    with monkeypatch.context() as interrupted:
        interrupted.setattr(startup, "start_primary", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            in_place.run(arena, Request(accident.before), pytest.fail, Steps())

    in_place.run(arena, Request(accident.before), lambda _: pytest.fail("asked again"), Steps())

    with connect.connection(arena, "rw") as connection:
        connection.execute("INSERT INTO patients VALUES (100001)")
        rows = connection.execute("SELECT client, sequence FROM citadelle_ledger").fetchall()
    assert accident.wanted - {(int(client), int(sequence)) for client, sequence in rows} == set()
    assert len(Patroni(arena).members()) == len(arena.pg)
    assert status.observe(arena).problems() == []
    assert in_place.nodes_with_former_data(arena) == list(arena.pg)
    assert [foreign_files(arena, node) for node in arena.pg] == [""] * len(arena.pg)


def foreign_files(arena: Cluster, node: str) -> str:
    """Return the data files that postgres does not own, on which pg_rewind would fail."""
    others = ("find", PGDATA, "!", "-user", "postgres")
    return engine.execute(arena.topology.container(node), *others)


def test_second_restoration_waits_for_the_first_s_data(arena: Cluster, accident: Accident) -> None:
    """Nothing that was put aside is ever overwritten."""
    with pytest.raises(CitadelleError, match=r"restore\.forget"):
        in_place.run(arena, Request(accident.before), lambda _: None, Steps())


def test_interrupted_restoration_s_data_are_kept_too(arena: Cluster, accident: Accident) -> None:
    """A restore interrupted after its primary started has not yet marked them as complete."""
    for node in arena.pg:
        run_on_node(arena, node, f"mv {in_place.FORMER} {in_place.PENDING}")

    with pytest.raises(CitadelleError, match=r"restore\.forget"):
        in_place.run(arena, Request(accident.before), lambda _: pytest.fail("asked"), Steps())
    assert in_place.nodes_with_former_data(arena) == list(arena.pg)


def test_archives_go_on_after_it(arena: Cluster) -> None:
    """The new timeline has no gap, and the former data are deleted on request."""
    backups.flush(arena)
    in_place.forget_former(arena)

    assert in_place.nodes_with_former_data(arena) == []
    assert backup_warnings(arena) == []


def test_moment_that_was_given_up(arena: Cluster, accident: Accident) -> None:
    """After going back to yesterday, an operator may still need this morning's data."""
    side_copy.restore(arena, Request(accident.dropped), Steps())
    copy, database = side_copy.copy_of(arena), arena.settings.app_database
    try:
        gone = copy.sql("SELECT to_regclass('public.patients') IS NULL;", database)
        found = written(copy.sql(ROWS, database, arena.settings.app_user))
    finally:
        side_copy.drop(arena)

    assert gone.strip() == "t"
    assert max(found.values()) > accident.before.timestamp()


def test_cluster_goes_back_to_just_before_a_drop_database(arena: Cluster) -> None:
    """With no commit in between, the replay removes the database's files before it stops."""

    def sql(text: str, database: str = "postgres") -> str:
        leader = Patroni(arena).require_leader()
        return postgres.run_sql(arena.topology, leader, text, database=database, seconds=300)

    sql("CREATE DATABASE perdue;")
    sql("CREATE TABLE public.lits AS SELECT 7 AS n;", "perdue")
    moment = datetime.now(UTC)
    sql("DROP DATABASE perdue;")

    in_place.run(arena, Request(moment), lambda _: None, Steps())
    try:
        assert sql("TABLE public.lits;", "perdue").strip() == "7"
    finally:
        in_place.forget_former(arena)
        sql("DROP DATABASE perdue;")

"""Test that other applications keep working when one exhausts shared memory or locks."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import psycopg
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import connect, engine, postgres
from citadelle.model.cluster import Cluster
from citadelle.model.settings import tuning
from tests.laboratory import PG
from tests.security import _flood

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

OUT_OF_MEMORY = "53200"  # out_of_memory, of the process or of the locks' table
ENDED = "57P01"  # admin_shutdown: the governor ended the session
# Together, these sessions ask for more than the container's memory.
SESSIONS = 8
# One pooler has this many connections for the application, and more.
POOLED_SESSIONS = 30
GREED = {
    "tri": "SET work_mem = '8GB'; SELECT count(*) FROM (SELECT g, repeat('x', 300) || g AS t"
    " FROM generate_series(1, 20000000) g ORDER BY 2 OFFSET 1) s",
    "une grande valeur": "SELECT length(repeat('x', 600000000) || pg_sleep(2)::text)",
    "tableau de pl/pgsql": "DO $$ DECLARE a text[]; BEGIN LOOP"
    " a := a || array_fill(repeat('x', 1000), ARRAY[20000]); END LOOP; END $$",
}
TAKE_LOCKS = "SELECT count(pg_advisory_lock(g)) FROM generate_series(1, %s::int) g"
# The longest wait allowed for a legitimate write, while two cores also run the greedy sessions.
GAP_SECONDS = 3.0
# The governor checks twice a second, and the session then has to notice the signal.
FREED_SECONDS = 5.0
# This allows for a one-second pause, then for Python and psql to start on a busy machine.
BACK_SECONDS = 30.0
WATCHING = "SELECT pid FROM pg_stat_activity WHERE application_name = 'governor'"


def _state(cluster: Cluster, sql: str) -> str | None:
    """Run SQL in a new session of the application, and return its error code, or None."""
    try:
        with connect.connection(cluster, "rw") as session:
            session.execute(sql.encode())
    except psycopg.Error as error:
        return error.sqlstate or str(error)
    return None


@pytest.mark.parametrize("sql", GREED.values(), ids=list(GREED))
def test_only_the_greedy_sessions_fail_when_memory_runs_out(copy: Cluster, sql: str) -> None:
    with _flood.writing(copy) as writers, ThreadPoolExecutor(SESSIONS) as greedy:
        states = list(greedy.map(lambda _: _state(copy, sql), range(SESSIONS)))

    assert [writer.service for writer in writers if writer.stuck()] == []
    assert {*states} - {OUT_OF_MEMORY, ENDED, None} == set()
    assert {OUT_OF_MEMORY, ENDED} & {*states}
    assert [writer.errors for writer in writers if writer.errors] == []
    assert max(writer.longest_gap() for writer in writers) < GAP_SECONDS


def test_session_that_fills_the_lock_table_is_ended(copy: Cluster) -> None:
    """Session locks outlive the error, so without the governor nobody could log in.

    The session may end while its first statement aborts, and the client then sees no SQLSTATE.
    Another session shows that PostgreSQL has not restarted.
    """
    with connect.connection(copy, "rw") as other, connect.connection(copy, "rw") as thief:
        with pytest.raises(psycopg.Error, match="out of shared memory"):
            thief.execute(TAKE_LOCKS, [10_000_000])
        start = time.monotonic()
        with pytest.raises(psycopg.OperationalError):
            thief.execute("SELECT pg_sleep(60)")

        assert thief.broken
        assert time.monotonic() - start < FREED_SECONDS
        assert other.execute("SELECT 1").fetchone() == (1,)
    connect.connection(copy, "rw").close()


def test_session_may_hold_more_locks_than_the_settings_promise(copy: Cluster) -> None:
    """PostgreSQL itself holds that many, and others can still log in."""
    promised = tuning.count(copy.settings, tuning.LOCKS) * copy.settings.pg_max_connections
    with connect.connection(copy, "rw") as large:
        large.execute(TAKE_LOCKS, [promised * 11 // 10])
        large.execute("SELECT pg_sleep(%s)", [FREED_SECONDS])

        assert _state(copy, "SELECT 1") is None


def test_session_alone_may_take_more_than_a_third_of_the_memory(copy: Cluster) -> None:
    """A load of many rows needs that much for the pending checks of its foreign keys."""
    hold = """SELECT num_nonnulls(repeat(a, size), repeat(a, size), repeat(a, size), pg_sleep(2))
        FROM unnest(ARRAY['a']) AS a, unnest(ARRAY[%s::int]) AS size"""
    with connect.connection(copy, "rw") as large:
        assert large.execute(hold, [copy.settings.pg_memory_mb // 8 * 2**20]).fetchone() == (4,)


def test_governor_comes_back(copy: Cluster) -> None:
    """Otherwise nobody would notice that it had died until the next audit."""
    node = PG[0]
    before = postgres.run_sql(copy.topology, node, WATCHING).strip()
    engine.execute(copy.topology.container(node), "pkill", "--full", "^/usr/bin/python3 -IS ")

    def missing() -> str | None:
        found = postgres.run_sql(copy.topology, node, WATCHING).strip()
        return None if found not in ("", before) else "personne ne surveille"

    assert before
    wait_until(missing, "Surveillant", BACK_SECONDS)


def test_idle_caches_of_pooled_sessions_do_not_starve_later_queries(copy: Cluster) -> None:
    """Each pooled session caches the description of 1,500 wide partitions, then rests."""
    columns = ", ".join(f"c{number} text DEFAULT 'x'" for number in range(60))
    with (
        connect.connection(copy, "rw") as owner,
        connect.connection(copy, "pooled_session") as kept,
    ):
        owner.execute(f"CREATE TABLE wide (id int, {columns}) PARTITION BY LIST (id)".encode())
        try:
            for n in range(1500):
                owner.execute(
                    f"CREATE TABLE wide_{n} PARTITION OF wide FOR VALUES IN ({n})".encode()
                )
            for session in (owner, kept):
                session.execute("SELECT count(*) FROM wide")
            with ExitStack() as stack:
                # An open transaction keeps its connection, so that each client gets another.
                clients = [
                    stack.enter_context(connect.connection(copy, "pooled"))
                    for _ in range(POOLED_SESSIONS)
                ]
                for client in clients:
                    client.execute("BEGIN; SELECT 1")
                for client in clients:
                    client.execute("SELECT count(*) FROM wide; COMMIT")

                later = "SELECT length(repeat('x', 300000000) || pg_sleep(1)::text)"
                assert _state(copy, later) is None
                for session in (*clients, owner, kept):
                    session.execute("SELECT 1")
            logs = (engine.logs(copy.topology.container(node), "10m") for node in PG)
            assert any("inactives du pooler recyclées" in log for log in logs)
        finally:
            for n in range(0, 1500, 100):
                names = ", ".join(f"wide_{one}" for one in range(n, n + 100))
                owner.execute(f"DROP TABLE IF EXISTS {names}".encode())
            owner.execute("DROP TABLE wide")

"""Test how a switchover affects session pools and the descriptions of prepared statements."""

import contextlib
import itertools
import struct
import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from psycopg_pool import ConnectionPool

from citadelle.apply.components import readiness
from citadelle.base.waiting import wait_until
from citadelle.clients import connect
from tests.operator import invoke
from tests.probes.wire_client import Client

pytestmark = [pytest.mark.disruptive, pytest.mark.essential, pytest.mark.ci]

POOL, SECONDS = 30, 120


@contextlib.contextmanager
def _application(arena):
    """Write through a pool that checks its connections; yield what was acknowledged."""
    stop, numbers, written = threading.Event(), itertools.count(), []
    place = connect.parameters(arena, "pooled_session")
    check = ConnectionPool.check_connection

    def work(seconds):
        while not stop.is_set():
            with pool.connection(SECONDS) as client:
                client.execute("INSERT INTO switched VALUES (%s)", [number := next(numbers)])
                client.execute("SELECT pg_sleep(%s)", [seconds])
            written.append(number)

    def progress():
        goal = len(written) + 5 * POOL
        wait_until(lambda: None if len(written) > goal else "peu", "Écritures", SECONDS)

    with (
        ConnectionPool(kwargs=place, min_size=POOL, check=check, open=False) as pool,
        ThreadPoolExecutor(POOL) as threads,
    ):
        workers = [threads.submit(work, (number % 10) / 7) for number in range(POOL)]
        try:
            progress()
            yield written
            progress()
        finally:
            stop.set()
        assert [error for one in workers if (error := one.exception())] == []


def test_pool_sees_no_error_and_descriptions_follow(arena):
    """Thirty connections are nearly always in a transaction, and a failed one is left open."""
    readiness.wait_settled(arena)
    with contextlib.ExitStack() as stack:
        kept, stale, idle = (
            stack.enter_context(contextlib.closing(Client(connect.parameters(arena, service))))
            for service in ("pooled", "pooled", "pooled_session")
        )
        idle.query("CREATE TABLE switched (n int); CREATE TABLE doses AS SELECT 5 a, 5 b")
        stack.callback(kept.query, "DROP TABLE switched, doses")
        kept.prepare("s", "SELECT a FROM doses")
        stale.prepare("s", "SELECT b FROM doses")
        idle.query("ALTER TABLE doses ALTER b TYPE real")
        idle.query("BEGIN; SELECT 1 / 0")
        with _application(arena) as written:
            done = invoke(arena.home, "switchover")
            assert done.returncode == 0, done.stdout + done.stderr

        assert sorted(int(n) for (n,) in kept.query("TABLE switched").rows) == sorted(written)
        assert kept.execute("s").rows == [(struct.pack("!i", 5),)]
        assert stale.execute("s").error == "08006"
    readiness.wait_settled(arena)


@pytest.mark.slow
def test_transactions_that_open_a_second_connection(arena):
    """Some transaction is always open, waiting for a second connection to the paused pool."""
    stop = threading.Event()

    def work():
        while not stop.is_set():
            with (
                contextlib.suppress(psycopg.Error),
                connect.connection(arena, "pooled_session") as outer,
                outer.transaction(),
            ):
                outer.execute("SELECT pg_sleep(0.3)")
                connect.write(arena, "pooled_session")

    readiness.wait_settled(arena)
    with ThreadPoolExecutor() as threads:
        workers = [threads.submit(work) for _ in range(4)]
        try:
            done = invoke(arena.home, "switchover")
        finally:
            stop.set()

    assert [one.exception() for one in workers] == [None] * 4
    assert (done.returncode, "sont annulées" in done.stdout) == (0, True), done.stdout + done.stderr
    readiness.wait_settled(arena)

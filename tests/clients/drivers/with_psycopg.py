"""A typical workload for psycopg 3, plus the features that need a dedicated session."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

import psycopg
from psycopg_pool import ConnectionPool
from work import PASSWORD, SCHEMA, TEXT, do

CROWD, ORDINARY = 200, 100
connect = partial(psycopg.connect, TEXT, password=PASSWORD, autocommit=True)


def connected() -> object:
    """Connect with the documented example."""
    with connect() as connection:
        return connection.execute("SELECT current_user").fetchone()


def prepared() -> object:
    """Prepare more statements than the driver caches, twice, so that it closes the oldest."""
    with connect() as connection:
        queries = [f"SELECT %s::int + {n}" for n in range(150)] * 2
        rows = [connection.execute(query, [1], prepare=True).fetchone() for query in queries]
        return sum(row[0] for row in rows if row)


def transaction() -> object:
    """Commit one row, then check that a rolled-back savepoint and transaction add none."""
    with connect() as connection:
        connection.execute(f"CREATE TABLE {SCHEMA}.work (n int)")
        insert = f"INSERT INTO {SCHEMA}.work VALUES (1)"
        with connection.transaction():
            connection.execute(insert)
            with connection.transaction(force_rollback=True):
                connection.execute(insert)
        with connection.transaction(force_rollback=True):
            connection.execute(insert)
        return connection.execute(f"SELECT count(*) FROM {SCHEMA}.work").fetchone()


def copied() -> object:
    """COPY rows in, and out again."""
    with connect() as connection, connection.cursor() as cursor:
        cursor.execute(f"CREATE TABLE {SCHEMA}.copied (n int)")
        with cursor.copy(f"COPY {SCHEMA}.copied FROM STDIN") as rows:
            for n in range(10_000):
                rows.write_row([n])
        with cursor.copy(f"COPY {SCHEMA}.copied TO STDOUT") as rows:
            return sum(1 for _ in rows.rows())


def cancelled() -> object:
    """Cancel with a clear-text request, as Ctrl-C in psql and most drivers do."""
    return _cancelled(psycopg.Connection.cancel)


def cancelled_by_tls() -> object:
    """Cancel over TLS, as libpq 17 can."""
    return _cancelled(psycopg.Connection.cancel_safe)


def _cancelled(how: object) -> str:
    with connect() as connection:
        # A pooler drops a cancel request for a client that still waits for its backend.
        connection.execute("SELECT 1")
        timer = threading.Timer(0.5, how, [connection])  # type: ignore[arg-type]  # a method
        timer.start()
        connection.execute("SELECT pg_sleep(4)")
        return "ran on"


def bounded() -> object:
    """Ask for a time-out when connecting."""
    with connect(options="-c statement_timeout=300") as connection:
        return connection.execute("SELECT pg_sleep(3)").fetchone()


def alone() -> object:
    """Read two settings that the previous session changed, to show whether they leak."""
    settings = "SELECT current_setting('statement_timeout'), current_setting('work_mem')"
    with connect() as connection:
        connection.execute("SET statement_timeout = '77s'")
        connection.execute("SET work_mem = '5MB'")
    with connect() as connection:
        found = connection.execute(settings).fetchone()
        connection.execute("RESET ALL")
        return found


def kept() -> object:
    """Keep a temporary table from one transaction to the next, while others work."""
    with connect() as connection, connect() as other:
        connection.execute("CREATE TEMPORARY TABLE kept AS SELECT 1 AS n")
        with other.transaction():
            other.execute("SELECT 1")
            return connection.execute("SELECT n FROM pg_temp.kept").fetchone()


def notified() -> object:
    """Receive a notification from another session."""
    with connect() as connection, connect() as other:
        connection.execute(f"LISTEN {SCHEMA}")
        other.execute(f"NOTIFY {SCHEMA}, 'heard'")
        heard = [one.payload for one in connection.notifies(timeout=2, stop_after=1)]
        return heard[0] if heard else "nothing"


def pooled() -> object:
    """Read a setting given at connection through a pool that checks its connections."""
    given = {"password": PASSWORD, "options": "-c TimeZone=Asia/Tokyo"}
    check, seen = ConnectionPool.check_connection, set()
    with ConnectionPool(TEXT, kwargs=given, min_size=2, check=check, open=False) as pool:
        for _ in range(6):
            with pool.connection() as connection:
                seen.add(connection.execute("SHOW TimeZone").fetchone())
    return seen


def crowd() -> object:
    """Hold the connections of a large application server, all at once."""
    with ExitStack() as stack, ThreadPoolExecutor(20) as pool:

        def enter(_: int) -> bool:
            try:
                return stack.enter_context(connect()).execute("SELECT 1").fetchone() == (1,)
            except psycopg.OperationalError:
                return False

        entered = sum(pool.map(enter, range(CROWD)))
        return next(size for size in (CROWD, ORDINARY, 0) if entered >= size)


do(
    *(connected, prepared, transaction, copied, cancelled, cancelled_by_tls, bounded, alone, kept),
    notified,
    pooled,
    # In session mode the extra clients would wait: see tests/pgbouncer/test_sessions.py.
    *([] if "_session?" in TEXT else [crowd]),
)

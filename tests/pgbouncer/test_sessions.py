"""Test that a client's state never reaches the next client, and persists in session mode."""

from __future__ import annotations

import contextlib
import select
import uuid
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest

from citadelle.model.network import pools
from citadelle.model.topology import Topology
from tests.pgbouncer.conftest import Connect

PID = "SELECT pg_backend_pid()"
# What a client does, and whether its connection to PostgreSQL still knows.
TRACES = {
    "SET statement_timeout = '77s'": "SELECT current_setting('statement_timeout') = '77s'",
    "SET search_path = nobody": "SELECT current_setting('search_path') = 'nobody'",
    "SET work_mem = '77MB'": "SELECT current_setting('work_mem') = '77MB'",
    "SELECT set_config('app.tenant', 'mine', false)": (
        "SELECT current_setting('app.tenant', true) IS NOT DISTINCT FROM 'mine'"
    ),
    "SELECT set_config('role', current_user, false)": "SELECT current_setting('role') <> 'none'",
    "DECLARE mine CURSOR WITH HOLD FOR SELECT 1": (
        "SELECT EXISTS (SELECT FROM pg_cursors WHERE name = 'mine')"
    ),
    "CREATE TEMPORARY TABLE mine ()": "SELECT to_regclass('pg_temp.mine') IS NOT NULL",
    "SELECT pg_try_advisory_lock(16)": (
        "SELECT 'advisory' IN (SELECT locktype FROM pg_locks WHERE pid = pg_backend_pid())"
    ),
    "LISTEN mine": "SELECT EXISTS (SELECT pg_listening_channels())",
    "PREPARE mine AS SELECT 1": (
        "SELECT EXISTS (SELECT FROM pg_prepared_statements WHERE name = 'mine')"
    ),
}
# psycopg closes the oldest of its prepared statements beyond 100.
STATEMENTS = 120
# Their square is more than the network and two proxies hold on the way.
ROWS = 2000
# A waiting client is not served: an answer takes milliseconds.
WAIT_SECONDS = 1.0

every_trace = pytest.mark.parametrize("act", TRACES)

pytestmark = pytest.mark.usefixtures("needs_forgotten")


def one(connection: psycopg.Connection[Any], query: str) -> Any:  # noqa: ANN401  # any column
    """Return a query's only value."""
    row = connection.execute(query.encode()).fetchone()
    assert row is not None
    return row[0]


@contextlib.contextmanager
def refusable(client: psycopg.Connection[Any]) -> Iterator[None]:
    """Let a transaction pool refuse session state; nothing of it may stay then either."""
    try:
        yield
    except psycopg.errors.FeatureNotSupported as error:
        if "_session" not in str(error):
            raise
        client.pgconn.exec_(b"ROLLBACK")


@contextlib.contextmanager
def candidate(
    enter: Connect, service: str, topology: Topology, pid: int
) -> Iterator[psycopg.Connection[Any]]:
    """Yield the client that PostgreSQL's process serves now; others hold theirs meanwhile."""
    with contextlib.ExitStack() as stack:
        for _ in range(topology.settings.pgbouncer_sessions):
            other = stack.enter_context(enter(service))
            other.execute("BEGIN")
            if one(other, PID) == pid:
                yield other
                return
        pytest.fail("nobody else got this connection")


@pytest.mark.usefixtures("transaction_pooling")
@every_trace
def test_next_client_inherits_nothing(enter: Connect, topology: Topology, act: str) -> None:
    """Whoever gets the same connection to PostgreSQL."""
    with enter() as client, refusable(client):
        client.execute("BEGIN")
        pid = one(client, PID)
        client.execute(f"{act}; COMMIT".encode())
    with candidate(enter, "pooled", topology, pid) as other:
        assert one(other, TRACES[act]) is False


def test_each_session_has_a_new_backend(enter: Connect) -> None:
    """Even what DISCARD ALL leaves is gone, such as a setting's name."""
    pids = set()
    for act, question in TRACES.items():
        with enter("pooled_session") as client:
            client.execute(act.encode())
        with enter("pooled_session") as other:
            assert one(other, question) is False
            assert one(other, "SELECT current_setting('app.tenant', true)") is None
            pids.add(one(other, PID))

    assert len(pids) == len(TRACES)


@every_trace
def test_session_keeps_what_its_client_does(enter: Connect, act: str) -> None:
    """From one transaction to the next."""
    with enter("pooled_session") as client:
        client.execute(act.encode())
        assert one(client, TRACES[act]) is True


@pytest.mark.usefixtures("transaction_pooling")
def test_failed_copy_gives_its_connection_back(enter: Connect, topology: Topology) -> None:
    """With the next request: as many failed imports as places would else empty the pool."""
    table = f"throwaway_{uuid.uuid4().hex}"
    with enter() as client:
        client.execute(f"CREATE TABLE {table} (x int)".encode())
        try:
            with pytest.raises(psycopg.DataError), client.cursor() as cursor:
                _import(cursor, table)
            with candidate(enter, "pooled", topology, one(client, PID)):
                pass
        finally:
            client.execute(f"DROP TABLE {table}".encode())


def _import(cursor: psycopg.Cursor[Any], table: str) -> None:
    """Send rows on and on after a wrong one, as an import does that reads no answer."""
    with cursor.copy(f"COPY {table} FROM STDIN".encode()) as copy:
        copy.write(b"wrong\n")
        for _ in range(ROWS):
            copy.write(b"1\n" * ROWS)


@pytest.mark.parametrize("service", ["pooled", "pooled_session"])
def test_prepared_statements_may_be_many(enter: Connect, service: str) -> None:
    """The oldest ones are closed by the protocol."""
    with enter(service) as client, client.transaction():
        for number in range(STATEMENTS):
            client.execute(f"SELECT {number}".encode(), prepare=True)


@pytest.mark.usefixtures("transaction_pooling")
def test_deallocate_needs_a_session(enter: Connect) -> None:
    """PHP, and libpq before 17, close by SQL what they prepared by the protocol.

    A pool of transactions gives statements names of its own, which SQL does not find.
    """
    with enter("pooled_session") as client:
        assert _deallocate(client) == b"DEALLOCATE"
    with enter() as client:
        assert _deallocate(client) == b""


def _deallocate(client: psycopg.Connection[Any]) -> bytes | None:
    """Return PostgreSQL's answer, empty when it is an error."""
    client.pgconn.prepare(b"pdo_stmt_1", b"SELECT 1")
    return client.pgconn.exec_(b"DEALLOCATE pdo_stmt_1").command_status


@pytest.mark.usefixtures("transaction_pooling")
def test_sessions_have_their_own_places(enter: Connect, topology: Topology) -> None:
    """One more waits for a place, and gets it; who shares connections does not wait."""
    with contextlib.ExitStack() as stack:
        places = range(pools.session_capacity(topology).ceiling)
        holders = [stack.enter_context(enter("pooled_session")) for _ in places]
        assert len({one(holder, PID) for holder in holders}) == len(holders)
        late = stack.enter_context(contextlib.closing(enter("pooled_session"))).pgconn
        late.send_query(b"SELECT 1")
        late.flush()
        assert select.select([late.socket], [], [], WAIT_SECONDS)[0] == []
        with enter() as pooled:
            assert one(pooled, "SELECT 1") == 1
        holders[0].close()
        assert select.select([late.socket], [], [], 10 * WAIT_SECONDS)[0] == [late.socket]

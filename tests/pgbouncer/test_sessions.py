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
# This maps a statement that creates session state to a query that detects the state.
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
# The square of this number of rows exceeds the buffers of the network and two proxies.
ROWS = 2000
# An answer takes milliseconds, so a client that is silent this long is waiting.
WAIT_SECONDS = 1.0

every_trace = pytest.mark.parametrize("act", TRACES)

pytestmark = [
    pytest.mark.usefixtures("needs_forgotten"),
    pytest.mark.disposable(reason="They fill the pools, and take fixed advisory locks."),
]


def scalar(connection: psycopg.Connection[Any], query: str) -> Any:  # noqa: ANN401  # any column
    """Return a query's only value."""
    row = connection.execute(query.encode()).fetchone()
    assert row is not None
    return row[0]


@contextlib.contextmanager
def tolerate_refusal(client: psycopg.Connection[Any]) -> Iterator[None]:
    """Ignore a transaction pool's refusal of session state, and roll back after it."""
    try:
        yield
    except psycopg.errors.FeatureNotSupported as error:
        if "_session" not in str(error):
            raise
        client.pgconn.exec_(b"ROLLBACK")


@contextlib.contextmanager
def client_of_backend(
    open_session: Connect, service: str, topology: Topology, pid: int
) -> Iterator[psycopg.Connection[Any]]:
    """Open clients in transactions until one gets the backend ``pid``, and yield it."""
    with contextlib.ExitStack() as stack:
        for _ in range(topology.settings.pgbouncer_sessions):
            other = stack.enter_context(open_session(service))
            other.execute("BEGIN")
            if scalar(other, PID) == pid:
                yield other
                return
        pytest.fail("nobody else got this connection")


@pytest.mark.usefixtures("transaction_pooling")
@every_trace
def test_next_client_inherits_nothing(open_session: Connect, topology: Topology, act: str) -> None:
    with open_session() as client, tolerate_refusal(client):
        client.execute("BEGIN")
        pid = scalar(client, PID)
        client.execute(f"{act}; COMMIT".encode())
    with client_of_backend(open_session, "pooled", topology, pid) as other:
        assert scalar(other, TRACES[act]) is False


def test_each_session_has_a_new_backend(open_session: Connect) -> None:
    """Even the state that survives DISCARD ALL is gone, such as a custom setting's name."""
    pids = set()
    for act, question in TRACES.items():
        with open_session("pooled_session") as client:
            client.execute(act.encode())
        with open_session("pooled_session") as other:
            assert scalar(other, question) is False
            assert scalar(other, "SELECT current_setting('app.tenant', true)") is None
            pids.add(scalar(other, PID))

    assert len(pids) == len(TRACES)


@every_trace
def test_session_keeps_what_its_client_does(open_session: Connect, act: str) -> None:
    with open_session("pooled_session") as client:
        client.execute(act.encode())
        assert scalar(client, TRACES[act]) is True


@pytest.mark.usefixtures("transaction_pooling")
def test_failed_copy_gives_its_connection_back(open_session: Connect, topology: Topology) -> None:
    """Failed imports would otherwise exhaust the pool. The next request frees the connection."""
    table = f"throwaway_{uuid.uuid4().hex}"
    with open_session() as client:
        client.execute(f"CREATE TABLE {table} (x int)".encode())
        try:
            with pytest.raises(psycopg.DataError), client.cursor() as cursor:
                _import(cursor, table)
            with client_of_backend(open_session, "pooled", topology, scalar(client, PID)):
                pass
        finally:
            client.execute(f"DROP TABLE {table}".encode())


def _import(cursor: psycopg.Cursor[Any], table: str) -> None:
    """Keep sending rows after an invalid one, like an import that does not read the answer."""
    with cursor.copy(f"COPY {table} FROM STDIN".encode()) as copy:
        copy.write(b"wrong\n")
        for _ in range(ROWS):
            copy.write(b"1\n" * ROWS)


@pytest.mark.parametrize("service", ["pooled", "pooled_session"])
def test_prepared_statements_may_be_many(open_session: Connect, service: str) -> None:
    """The driver closes the oldest statements with protocol messages."""
    with open_session(service) as client, client.transaction():
        for number in range(STATEMENTS):
            client.execute(f"SELECT {number}".encode(), prepare=True)


@pytest.mark.usefixtures("transaction_pooling")
def test_deallocate_needs_a_session(open_session: Connect) -> None:
    """PHP, and libpq before 17, use SQL to close statements prepared through the protocol.

    A transaction pool renames the statements, so DEALLOCATE does not find them.
    """
    with open_session("pooled_session") as client:
        assert _deallocate(client) == b"DEALLOCATE"
    with open_session() as client:
        assert _deallocate(client) == b""


def _deallocate(client: psycopg.Connection[Any]) -> bytes | None:
    """Return PostgreSQL's answer, empty when it is an error."""
    client.pgconn.prepare(b"pdo_stmt_1", b"SELECT 1")
    return client.pgconn.exec_(b"DEALLOCATE pdo_stmt_1").command_status


@pytest.mark.usefixtures("transaction_pooling")
@pytest.mark.ci
def test_sessions_have_their_own_places(open_session: Connect, topology: Topology) -> None:
    """When the session pool is full, a new session waits and transaction clients do not."""
    with contextlib.ExitStack() as stack:
        places = range(pools.session_capacity(topology).ceiling)
        holders = [stack.enter_context(open_session("pooled_session")) for _ in places]
        assert len({scalar(holder, PID) for holder in holders}) == len(holders)
        late = stack.enter_context(contextlib.closing(open_session("pooled_session"))).pgconn
        late.send_query(b"SELECT 1")
        late.flush()
        assert select.select([late.socket], [], [], WAIT_SECONDS)[0] == []
        with open_session() as pooled:
            assert scalar(pooled, "SELECT 1") == 1
        holders[0].close()
        assert select.select([late.socket], [], [], 10 * WAIT_SECONDS)[0] == [late.socket]

"""Inspect, pause and resume the poolers through PgBouncer's admin console, over TLS.

An open console answers in milliseconds, whereas ``docker exec`` takes up to a second on a busy
machine. A TLS session also keeps the password off every command line.
"""

from __future__ import annotations

import csv
import io
import socket
import time
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from typing import Any

import psycopg
from psycopg import ClientCursor
from psycopg.rows import dict_row

from citadelle.base import call_log
from citadelle.base.errors import CitadelleError
from citadelle.clients import connect, engine
from citadelle.clients.postgres import SSL_ACCEPTED, SSL_REQUEST
from citadelle.clients.ssh import tunnel
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import console_word
from citadelle.model.topology import Topology
from citadelle.shared.pooler import SOCKET_DIRECTORY

# The admin console is this virtual database.
CONSOLE = "pgbouncer"
# A command that pauses the clients names its resume timer in this file.
PAUSE_TOKEN = f"{SOCKET_DIRECTORY}/citadelle.operate.pause"
# No application enters this entry, by which the pooler reads passwords and settings.
LOOKUP = "postgres"
# How long to look for a moment without a login, and how often: a login takes some 30 ms.
GAP_SECONDS, GAP_POLL_SECONDS = 2.0, 0.002
# In this pool mode, a client keeps its server connection until it disconnects.
SESSION = "session"
# PgBouncer answers this to a RESUME without a PAUSE (src/admin.c).
NOT_PAUSED = "is not paused"
# How often to look whether the transactions of paused databases have ended.
DRAIN_POLL_SECONDS = 0.01
# A connection in these states of SHOW SERVERS runs no transaction: a cancel request is on its way.
CANCELLING = ("active_cancel", "being_canceled")
SHOWN_NAMES = 10
# A pooler that listens answers in milliseconds.
LISTEN_SECONDS = 3.0

Connection = psycopg.Connection[dict[str, Any]]


@dataclass(frozen=True)
class Database:
    """One database of one pooler. It is ``read_only`` when it routes to the replicas."""

    pooler: str
    name: str
    read_only: bool
    paused: bool
    session: bool = False


def console(cluster: Cluster, pooler: str) -> Connection:
    """Open a pooler's admin console. Raise CitadelleError if it does not answer."""
    s = cluster.settings
    point = cluster.topology.endpoint("pooled", pooler)
    parameters: dict[str, Any] = connect.parameters(cluster, "pooled") | {
        **console_address(cluster.topology, pooler),
        "host": point.host,
        "dbname": CONSOLE,
        "user": s.pgbouncer_admin_user,
        "password": s.pgbouncer_admin_password.reveal(),
    }
    try:
        # The console supports only the simple query protocol, hence ClientCursor and autocommit.
        with call_log.call("console", f"{pooler} connexion"):
            return psycopg.connect(
                **parameters, autocommit=True, cursor_factory=ClientCursor, row_factory=dict_row
            )
    except psycopg.Error as error:
        raise CitadelleError(
            f"La console de {pooler} ne répond pas : {_first_line(error)}"
        ) from None


def console_address(topology: Topology, pooler: str) -> dict[str, str]:
    """Return libpq's address for a console, which pgbouncer_hba.conf opens only to its machine.

    Through the published port, that machine would appear as BIND_ADDRESS, unless that is loopback.
    """
    address, port = topology.inside(pooler, "front"), topology.settings.pgbouncer_port
    return tunnel.libpq(address.machine, address, port)


def send_locally(topology: Topology, pooler: str, command: str) -> None:
    """Send a console command through the pooler's Unix socket, which needs no password."""
    engine.execute(topology.container(pooler), *_local_psql(topology, f"--command={command}"))


def show_locally(topology: Topology, pooler: str, subject: str) -> list[dict[str, str]]:
    """Return the rows of a SHOW command, read through the pooler's Unix socket."""
    argv = _local_psql(topology, "--csv", f"--command=SHOW {subject}")
    output = engine.execute(topology.container(pooler), *argv)
    return list(csv.DictReader(io.StringIO(output)))


def kill_clients(topology: Topology, pooler: str, ids: Collection[int]) -> None:
    """Disconnect these clients; psql goes on after the error for one that has already left."""
    if ids:
        script = "".join(f"KILL_CLIENT {number};\n" for number in ids)
        argv = _local_psql(topology, "--file=-")
        engine.execute(topology.container(pooler), *argv, stdin=script.encode())


def _local_psql(topology: Topology, *arguments: str) -> tuple[str, ...]:
    place = (f"--host={SOCKET_DIRECTORY}", f"--port={topology.settings.pgbouncer_port}")
    options = ("--username=pgbouncer", "--no-password", "--no-psqlrc", "--quiet")
    return ("psql", *place, *options, *arguments, CONSOLE)


def listens(topology: Topology, pooler: str) -> bool:
    """Tell whether a pooler accepts clients, by checking that its published port offers TLS.

    Its health check is not enough: it uses the Unix socket, which remains once the port is closed.
    That happens when `roll` is killed during a drain (see :func:`close_port`).
    """
    point = topology.endpoint("pooled", pooler)
    try:
        with socket.create_connection((point.host, point.port), LISTEN_SECONDS) as raw:
            raw.sendall(SSL_REQUEST)
            return raw.recv(1) == SSL_ACCEPTED
    except OSError:
        return False


@contextmanager
def consoles(cluster: Cluster) -> Iterator[dict[str, Connection]]:
    """Yield an open console of every pooler that is present, by name."""
    with ExitStack() as stack:
        yield {
            name: stack.enter_context(closing_console(cluster, name))
            for name in cluster.topology.present(cluster.pgbouncer)
        }


def closing_console(cluster: Cluster, pooler: str) -> closing[Connection]:
    """Return a console for a ``with`` block; psycopg's own context manager may send ROLLBACK."""
    return closing(console(cluster, pooler))


def databases(
    topology: Topology, pooler: str, connection: Connection, *, sessions: bool = False
) -> list[Database]:
    """Return the pooler's databases that can be paused, including the one for auth queries.

    The primary's session-mode entries need ``sessions``: their PAUSE waits for every client to go.
    """
    read_only = topology.settings.haproxy_ro_port
    found = (
        Database(
            pooler,
            row["name"],
            int(row["port"]) == read_only,
            str(row["paused"]) == "1",
            row["pool_mode"] == SESSION,
        )
        for row in _rows(connection, "SHOW DATABASES")
        if row["name"] != CONSOLE
    )
    return [one for one in found if not one.session or (sessions and not one.read_only)]


def served_databases(connection: Connection) -> dict[str, tuple[int, int, bool]]:
    """Return each application database's port, connection limit, and whether it is session-mode."""
    found = {}
    for row in _rows(connection, "SHOW DATABASES"):
        if row["name"] not in (CONSOLE, LOOKUP):
            session = row["pool_mode"] == SESSION
            # The other of these two settings varies with the demand.
            bound = row["pool_size" if session else "max_connections"]
            found[row["name"]] = (int(row["port"]), int(bound), session)
    return found


def reload(connection: Connection) -> None:
    """Reload the configuration and authentication files without disconnecting any client."""
    _execute(connection, "RELOAD")


def set_wait_timeouts(connection: Connection, seconds: int) -> None:
    """Set the clients' login and query wait timeouts, until the next reload."""
    for name in ("client_login_timeout", "query_wait_timeout"):
        _execute(connection, f"SET {name} = '{seconds}'")


def paused(connection: Connection) -> bool:
    """Tell whether the pooler as a whole is paused or suspended (``PAUSE`` without a name)."""
    return {"key": "active", "value": "yes"} not in _rows(connection, "SHOW STATE")


def pools(connection: Connection) -> list[dict[str, Any]]:
    """Return the rows of ``SHOW POOLS``, except the console's."""
    return [row for row in _rows(connection, "SHOW POOLS") if row["database"] != CONSOLE]


def logging_in(connection: Connection) -> set[str]:
    """Return the databases for which a connection to PostgreSQL is being opened."""
    return {row["database"] for row in server_rows(connection) if row["state"] == "new"}


def connected(connection: Connection) -> set[str]:
    """Return the databases that have a connection to PostgreSQL."""
    return {row["database"] for row in server_rows(connection) if row["state"] not in CANCELLING}


def await_drained(
    connections: Mapping[str, Connection], paused: Iterable[Database], seconds: float
) -> list[Database]:
    """Wait for paused databases to lose their connections; return those that still have some."""
    end, left = time.monotonic() + seconds, list(paused)
    while True:
        busy = {pooler: connected(connections[pooler]) for pooler in {d.pooler for d in left}}
        left = [d for d in left if d.name in busy[d.pooler]]
        if not left or time.monotonic() >= end:
            return left
        time.sleep(DRAIN_POLL_SECONDS)


def await_gap_in_logins(connections: Collection[Connection]) -> None:
    """Wait a little for a moment when no connection to PostgreSQL is being opened.

    PAUSE and RECONNECT close such a connection, and PgBouncer then refuses a client. A session pool
    opens one for each client, so that moment may never come.
    """
    end = time.monotonic() + GAP_SECONDS
    while any(map(logging_in, connections)) and time.monotonic() < end:
        time.sleep(GAP_POLL_SECONDS)


def reconnect(connection: Connection) -> None:
    """Replace each server connection once it is free, and forget the parameters of each pool."""
    await_gap_in_logins([connection])
    _execute(connection, "RECONNECT")


def client_rows(connection: Connection) -> list[dict[str, Any]]:
    """Return the rows of ``SHOW CLIENTS``, except the console's and the pooler's own."""
    rows = _rows(connection, "SHOW CLIENTS")
    return [row for row in rows if row["database"] not in (CONSOLE, LOOKUP)]


def server_rows(connection: Connection) -> list[dict[str, Any]]:
    """Return the rows of ``SHOW SERVERS``, one for each connection to PostgreSQL."""
    return _rows(connection, "SHOW SERVERS")


def clients(connection: Connection) -> int:
    """Return how many clients the pooler has, consoles not counted."""
    return len(client_rows(connection))


def transactions(connection: Connection) -> dict[str, int]:
    """Return how many transactions have begun, by database."""
    return {
        row["database"]: int(row["total_xact_count"]) for row in _rows(connection, "SHOW STATS")
    }


def login_rates(connection: Connection) -> dict[str, int]:
    """Return the logins per second of the last minute, by database."""
    rows = _rows(connection, "SHOW STATS")
    return {row["database"]: int(row.get("avg_client_login_count", 0)) for row in rows}


def close_idle(connection: Connection, seconds: float) -> None:
    """Disconnect clients that are idle for ``seconds``, from now until the pooler restarts."""
    _execute(connection, f"SET client_idle_timeout = '{seconds}'")


def close_sessions(connection: Connection) -> None:
    """Disconnect the session-mode clients, which PgBouncer never considers idle."""
    used = {row["database"] for row in client_rows(connection)}
    for row in _rows(connection, "SHOW DATABASES"):
        if row["pool_mode"] == SESSION and row["name"] in used:
            _execute(connection, f"KILL {console_word(row['name'])}")


def close_port(connection: Connection) -> None:
    """Stop accepting clients and exit once the last one has left. Only a restart undoes this."""
    _execute(connection, "SHUTDOWN WAIT_FOR_CLIENTS")


def _rows(connection: Connection, query: str) -> list[dict[str, Any]]:
    return _execute(connection, query).fetchall()


def _execute(connection: Connection, order: str) -> psycopg.Cursor[dict[str, Any]]:
    """Run a console command. Raise CitadelleError if it fails."""
    try:
        with call_log.call("console", call_log.sql_verb(order)):
            return connection.execute(order.encode())
    except psycopg.Error as error:
        raise CitadelleError(
            f"Une console de PgBouncer ne répond plus : {_first_line(error)}"
        ) from None


def names(found: Collection[Database]) -> str:
    """Return ``pgbouncer1/app, pgbouncer2/app`` for a message; a long list is cut short."""
    shown = ", ".join(f"{d.pooler}/{d.name}" for d in [*found][:SHOWN_NAMES])
    return shown + (f" et {len(found) - SHOWN_NAMES} de plus" if len(found) > SHOWN_NAMES else "")


def _first_line(error: Exception) -> str:
    return (str(error).strip().splitlines() or [type(error).__name__])[0]

"""The ledger's table: the clients' statements, and its creation, reading and cleanup.

Each statement of a client is prepared, and is its own transaction.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from typing import Any, TypeVar
from uuid import UUID, uuid4

import psycopg

from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import connect
from citadelle.lab.load.ledger import Key
from citadelle.lab.load.session import Connection, TimeoutConnection
from citadelle.model.cluster import Cluster

# How long the primary may take to come back after the fault that the run went through: a lease,
# a promotion, a crash recovery.
READ_SECONDS = 180
# A page of this many rows takes a few milliseconds, and a megabyte of memory at most.
PAGE = 10_000
# Rows that a killed run left, or that were kept for inspection, are deleted at this age.
KEEP = timedelta(days=7)

PAGE_OF_ROWS = """
SELECT client, sequence FROM citadelle_ledger
WHERE run = %s AND (client, sequence) > (%s, %s) ORDER BY client, sequence LIMIT %s"""
FORGET = "DELETE FROM citadelle_ledger WHERE at < now() - %s"
ERASE = "DELETE FROM citadelle_ledger WHERE run = %s AND client = %s AND sequence <= %s"

T = TypeVar("T")

CREATE_TABLE = """
CREATE TABLE IF NOT EXISTS citadelle_ledger (
    run uuid, client int, sequence bigint,
    at timestamptz NOT NULL DEFAULT clock_timestamp(),
    server inet, timeline int,
    PRIMARY KEY (run, client, sequence)
)"""
# inet_server_addr() is always the pod's loopback, because the gateway opens the last hop.
SERVER = "replace(current_setting('listen_addresses'), '127.0.0.1,', '')::inet"
# The first third of a WAL file's name (PostgreSQL manual, 28.3) is right from the promotion on.
TIMELINE = "('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int"
WRITE = f"""
INSERT INTO citadelle_ledger (run, client, sequence, server, timeline)
VALUES (%s, %s, %s, {SERVER}, {TIMELINE}) RETURNING server, timeline"""  # noqa: S608  # constants
READ = "SELECT at FROM citadelle_ledger WHERE run = %s AND client = %s AND sequence = %s"

# A commit may have happened despite these SQLSTATE classes: connection lost (PgBouncer reports a
# dead server as 08P01), operator intervention, system error, internal error.
DOUBTFUL = ("08", "57", "58", "XX")
COMPLETION_UNKNOWN = "40003"


class LedgerTable:
    """The table on the primary, reached by port 5000, or by the poolers if POOLING=strict."""

    def __init__(self, cluster: Cluster) -> None:
        service = "pooled" if cluster.settings.pooling == "strict" else "rw"
        self._parameters = connect.parameters(cluster, service)
        self._connection: psycopg.Connection[Any] | None = None

    def prepare(self) -> None:
        """Create the table and write to it once; raise CitadelleError if that fails."""
        try:
            with TimeoutConnection.connect(**self._parameters) as connection:
                # Two runs that start together would both create the table, and one would fail.
                connection.execute("SELECT pg_advisory_xact_lock(hashtext('citadelle_ledger'))")
                connection.execute(CREATE_TABLE)
                connection.execute(FORGET, (KEEP,))
                write_row(connection, run := uuid4(), 0, 0)
                connection.execute(ERASE, (run, 0, 0))
        except psycopg.Error as error:
            raise CitadelleError(
                f"Le cluster n'accepte pas d'écriture : {' '.join(str(error).split())}\n"
                "Voir « invoke status »."
            ) from None

    def rows(self, run: UUID) -> Iterator[Key]:
        """Yield the keys of a run in order, with one page in memory at a time.

        A page that fails is retried for READ_SECONDS, and then CitadelleError is raised.
        """
        last: Key = (-1, -1)
        while page := self._retried(partial(_page, run=run, last=last)):
            yield from page
            last = page[-1]

    def erase(self, run: UUID, sent: dict[int, int]) -> None:
        """Delete the rows of a run, given the last sequence of each client."""
        for client, last in sent.items():
            for upto in (*range(PAGE, last, PAGE), last):
                self._retried(partial(_erase, key=(run, client, upto)))

    def close(self) -> None:
        """Close the connection."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _retried(self, work: Callable[[psycopg.Connection[Any]], T]) -> T:
        """Call ``work`` on the primary, and retry on errors for up to READ_SECONDS."""
        found: list[T] = []

        def attempt() -> str | None:
            try:
                if self._connection is None:
                    self._connection = TimeoutConnection.connect(**self._parameters)
                with self._connection.transaction():
                    _refuse_a_replica(self._connection)
                    found.append(work(self._connection))
            except psycopg.Error as error:
                self.close()
                return " ".join(str(error).split())
            return None

        what = "Comparaison des écritures acquittées au primaire"
        wait_until(attempt, what, READ_SECONDS, "Voir « invoke status ».")
        return found[-1]


def _refuse_a_replica(connection: psycopg.Connection[Any]) -> None:
    """Raise on a replica, since a row that it lacks is not necessarily lost."""
    if connection.execute("SELECT pg_is_in_recovery()").fetchone() != (False,):
        raise psycopg.OperationalError("l'entrée des écritures mène à un réplica")


def _erase(connection: psycopg.Connection[Any], key: tuple[UUID, int, int]) -> None:
    connection.execute(ERASE, key)


def _page(connection: psycopg.Connection[Any], run: UUID, last: Key) -> list[Key]:
    rows = connection.execute(PAGE_OF_ROWS, (run, *last, PAGE)).fetchall()
    return [(client, sequence) for client, sequence in rows]


def write_row(connection: Connection, run: UUID, client: int, sequence: int) -> tuple[int, int]:
    """Insert one row; return the server's IPv4 address, as a number, and its timeline."""
    row = connection.execute(WRITE, (run, client, sequence), prepare=True).fetchone()
    if row is None:
        raise psycopg.DataError("INSERT … RETURNING n'a rien rendu")
    return int(row[0]), int(row[1])


def row_exists(connection: Connection, run: UUID, client: int, sequence: int) -> bool:
    """Look for one row by its primary key; return whether it is there."""
    cursor = connection.execute(READ, (run, client, sequence), prepare=True)
    return cursor.fetchone() is not None


def in_doubt(error: psycopg.Error) -> bool:
    """Return whether a statement that failed with this error may have been committed."""
    state = error.sqlstate
    return state is None or state[:2] in DOUBTFUL or state == COMPLETION_UNKNOWN

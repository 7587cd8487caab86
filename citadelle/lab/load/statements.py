"""The statements on the ledger's table. Each is prepared, and is its own transaction."""

from __future__ import annotations

from uuid import UUID

import psycopg

from citadelle.lab.load.session import Connection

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

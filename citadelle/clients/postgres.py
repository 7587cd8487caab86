"""PostgreSQL as its superuser: by the local socket of a node's container, the only way in."""

from __future__ import annotations

from citadelle.clients import engine
from citadelle.model.parsing import quoting
from citadelle.model.topology import Topology

# A client asks for TLS, the server agrees (PostgreSQL manual, 53.2.10).
SSL_REQUEST = bytes.fromhex("0000000804d2162f")
SSL_ACCEPTED = b"S"
# It cancels another session's statement: this, then which one and its key (8 bytes).
CANCEL_REQUEST = bytes.fromhex("0000001004d2162e")
# Tens of gigabytes of memory, to slow disks.
CHECKPOINT_SECONDS = 1800
# Whatever databases.yml sets for an application's sessions.
OPTIONS = (
    "-csearch_path= -cdatestyle=iso -cintervalstyle=postgres -cdefault_transaction_read_only=off "
    r"-cdefault_transaction_isolation=read\\ committed"
)


def psql_argv(topology: Topology, *, database: str = "postgres") -> list[str]:
    """Return the command that is superuser inside a PostgreSQL container (peer, local socket).

    Where an application creates objects, an unqualified name only ever means the system's (manual,
    5.10.6). The role has the same setting, from the first ``up`` of this version on.
    """
    s = topology.settings
    other = f"dbname={quoting.conninfo(database)} client_encoding=UTF8 options='{OPTIONS}'"
    place = database if database == "postgres" else other
    return [
        "psql",
        "--host=/run/postgresql",
        f"--port={s.pg_port}",
        f"--username={s.postgres_user}",
        f"--dbname={place}",
        "--no-psqlrc",
    ]


def checkpoint(topology: Topology, node: str) -> None:
    """Write what is in memory now, so that a stop or a promotion does not wait for it."""
    run_sql(topology, node, "CHECKPOINT;", seconds=CHECKPOINT_SECONDS)


def run_sql(
    topology: Topology, node: str, sql: str, *, database: str = "postgres", seconds: float = 60
) -> str:
    """Run SQL as superuser on one node and return its rows, unaligned, one per line."""
    argv = [*psql_argv(topology, database=database), "--quiet", "--tuples-only", "--no-align"]
    argv += ["--set=ON_ERROR_STOP=1", "--file=-"]
    container = topology.container(node)
    return engine.execute(container, *argv, stdin=sql.encode(), seconds=seconds)

"""Run SQL and read replica lag as the superuser, who can only use a node's local socket."""

from __future__ import annotations

from citadelle.clients import engine
from citadelle.model.parsing import quoting
from citadelle.model.topology import Topology

# These are a client's TLS request and the server's acceptance (PostgreSQL manual, 53.2.10).
SSL_REQUEST = bytes.fromhex("0000000804d2162f")
SSL_ACCEPTED = b"S"
# A cancel request is this header, followed by the backend's PID and secret key (8 bytes).
CANCEL_REQUEST = bytes.fromhex("0000001004d2162e")
# A checkpoint may have to write tens of gigabytes to slow disks.
CHECKPOINT_SECONDS = 1800
# These options override the settings that databases.yml gives to an application's sessions.
OPTIONS = (
    "-csearch_path= -cdatestyle=iso -cintervalstyle=postgres -cdefault_transaction_read_only=off "
    r"-cdefault_transaction_isolation=read\\ committed"
)


def psql_argv(topology: Topology, *, database: str = "postgres") -> list[str]:
    """Return the superuser's psql command for a PostgreSQL container (peer, local socket).

    In an application's database, search_path is empty so that an unqualified name always means a
    system object (manual, 5.10.6). ``up`` also gives the role the same setting.
    """
    s = topology.settings
    other = f"dbname={quoting.conninfo(database)} client_encoding=UTF8 options='{OPTIONS}'"
    dbname = database if database == "postgres" else other
    return [
        "psql",
        "--host=/run/postgresql",
        f"--port={s.pg_port}",
        f"--username={s.postgres_user}",
        f"--dbname={dbname}",
        "--no-psqlrc",
    ]


def checkpoint(topology: Topology, node: str) -> None:
    """Run a checkpoint now, so that a later shutdown or promotion does not wait for one."""
    run_sql(topology, node, "CHECKPOINT;", seconds=CHECKPOINT_SECONDS)


def run_sql(
    topology: Topology, node: str, sql: str, *, database: str = "postgres", seconds: float = 60
) -> str:
    """Run SQL as superuser on one node and return its rows, unaligned, one per line."""
    argv = [*psql_argv(topology, database=database), "--quiet", "--tuples-only", "--no-align"]
    argv += ["--set=ON_ERROR_STOP=1", "--file=-"]
    container = topology.container(node)
    return engine.execute(container, *argv, stdin=sql.encode(), seconds=seconds)

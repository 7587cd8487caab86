"""Run SQL and read replica lag as the superuser, who can only use a node's local socket."""

from __future__ import annotations

from contextlib import AbstractContextManager

from psycopg.conninfo import make_conninfo

from citadelle.base import call_log
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.model.topology import Topology

# These are a client's TLS request and the server's acceptance (PostgreSQL manual, 53.2.10).
SSL_REQUEST = bytes.fromhex("0000000804d2162f")
SSL_ACCEPTED = b"S"
# A cancel request is a header, the backend's PID and a secret key of 4 bytes, or of 32 with
# protocol 3.2 (MAX_CANCEL_KEY_LENGTH). This maps each header to the length of its request.
CANCEL_REQUESTS = {bytes.fromhex(f"{length:08x}04d2162e"): length for length in (16, 44)}
# A checkpoint may have to write tens of gigabytes to slow disks.
CHECKPOINT_SECONDS = 1800
# These options override the settings that databases.yml gives to an application's sessions.
OPTIONS = (
    "-csearch_path= -cdatestyle=iso -cintervalstyle=postgres -cdefault_transaction_read_only=off "
    r"-cdefault_transaction_isolation=read\ committed"
)
# This gives a client the first line of its input as password, which no command line then holds.
WITH_PASSWORD = ("sh", "-c", 'IFS= read -r PGPASSWORD; export PGPASSWORD; exec "$@"', "sh")
# A database's own settings could also change the superuser's role, or refuse its login.
SUPERUSER_OPTIONS = f"{OPTIONS} -crole=none -csession_preload_libraries= -clocal_preload_libraries="

# The primary is asked, because on a replica ``now() - pg_last_xact_replay_timestamp()`` grows while
# nothing is written. ``replay_lag`` dates from the standby's last reply, so the time since is
# added. It is NULL (unknown) if WAL remains to replay and no lag was ever measured (PostgreSQL
# manual, 27.2.4). The query uses the local socket, so it works without load balancers.
LAG_QUERY = """
SET statement_timeout = '2s';
SELECT application_name, CASE
    WHEN replay_lsn >= pg_current_wal_lsn() THEN 0
    ELSE extract(epoch FROM replay_lag + greatest(now() - reply_time, interval '0')) END
FROM pg_stat_replication WHERE state = 'streaming';
"""
# A frozen primary never answers, and the rest of the status must still be reported.
LAG_QUERY_SECONDS = 6


def psql_argv(topology: Topology, *, database: str = "postgres", user: str = "") -> list[str]:
    """Return the psql command of the superuser, or of ``user``, for a container's local socket.

    In an application's database, search_path is empty so that an unqualified name always means a
    system object (manual, 5.10.6). ``up`` also gives the role the same setting.
    """
    s = topology.settings
    options = OPTIONS if user else SUPERUSER_OPTIONS
    other = make_conninfo(dbname=database, client_encoding="UTF8", options=options)
    dbname = database if database == "postgres" else other
    return [
        "psql",
        "--host=/run/postgresql",
        f"--port={s.pg_port}",
        f"--username={user or s.postgres_user}",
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
    with call_log.call("SQL", f"{node}/{database} {call_log.sql_verb(sql)}"):
        return engine.execute(container, *argv, stdin=sql.encode(), seconds=seconds)


def many_queries(topology: Topology) -> AbstractContextManager[None]:
    """Have `run_sql` use one exec for each node, in a block that stops no container."""
    return engine.reusing(map(topology.container, topology.pg))


def replica_lag(topology: Topology, leader: str | None) -> dict[str, float]:
    """Return the lag in seconds of each streaming replica, leaving out unknown values."""
    if leader is None:
        return {}
    try:
        rows = run_sql(topology, leader, LAG_QUERY, seconds=LAG_QUERY_SECONDS)
    except CitadelleError:
        return {}
    return parse_lag(rows)


def parse_lag(rows: str) -> dict[str, float]:
    """Parse ``name|seconds`` lines, skipping the names that have no value."""
    pairs = (row.split("|") for row in rows.splitlines() if "|" in row)
    return {name: float(value) for name, value in pairs if value}

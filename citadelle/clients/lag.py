"""Read each replica's lag, in seconds, from the primary's statistics."""

from __future__ import annotations

from citadelle.base.errors import CitadelleError
from citadelle.clients import postgres
from citadelle.model.topology import Topology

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


def replica_lag(topology: Topology, leader: str | None) -> dict[str, float]:
    """Return the lag in seconds of each streaming replica, leaving out unknown values."""
    if leader is None:
        return {}
    try:
        rows = postgres.run_sql(topology, leader, LAG_QUERY, seconds=LAG_QUERY_SECONDS)
    except CitadelleError:
        return {}
    return parse_lag(rows)


def parse_lag(rows: str) -> dict[str, float]:
    """Parse ``name|seconds`` lines, skipping the names that have no value."""
    pairs = (row.split("|") for row in rows.splitlines() if "|" in row)
    return {name: float(value) for name, value in pairs if value}

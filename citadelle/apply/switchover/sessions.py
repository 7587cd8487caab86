"""Disconnect the clients of session-mode pools between two transactions, before a planned stop."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from citadelle.base import progress
from citadelle.clients import pgbouncer, postgres
from citadelle.clients.patroni import Patroni
from citadelle.clients.pgbouncer import Connection, Database
from citadelle.model.cluster import Cluster

# The grace period after which no transaction may start. An earlier release's PostgreSQL lets them
# start, and those are not waited for. The short period applies after a failed attempt: a
# transaction that opens a second connection waits on the paused pool, so few must start.
GRACE_MS, SHORT_GRACE_MS = 1000, 100
# After this many failed attempts, a transaction idle for this long is assumed to wait that way.
FAILURES, STUCK_SECONDS = 3, 1.5
END_SESSIONS = """
SET pgaudit.log = 'ddl,role';  -- or a line for each look
SET citadelle.drain_grace = {grace};
DO $$
DECLARE
    pids int[] := ARRAY{pids};
    closed timestamptz;
    present bigint;
    running bigint;
BEGIN
    PERFORM set_config('citadelle.drain', pid::text, true) FROM unnest(pids) AS pid;
    closed := clock_timestamp() + interval '{grace} ms' + interval '0.1 s';
    WHILE clock_timestamp() < closed + interval '{seconds} s' LOOP
        PERFORM pg_sleep(0.02), pg_stat_clear_snapshot();
        SELECT count(*), count(*) FILTER (WHERE clock_timestamp() < closed
            OR coalesce(xact_start < closed, state NOT LIKE 'idle%') AND NOT ({forced}
            AND state LIKE 'idle%' AND state_change < clock_timestamp() - interval '{idle} s'))
        INTO present, running FROM pg_stat_activity WHERE pid = ANY (pids);
        EXIT WHEN present = 0;
        PERFORM pg_terminate_backend(pid) FROM pg_stat_activity
        WHERE pid = ANY (pids) AND running = 0;
    END LOOP;
END $$;
SELECT count(*) FROM pg_stat_activity WHERE pid = ANY (ARRAY{pids});
"""


def end_sessions(
    cluster: Cluster,
    consoles: Mapping[str, Connection],
    paused: Sequence[Database],
    seconds: float,
    failures: int = 0,
) -> bool:
    """End the sessions of these paused session-mode pools, each between two transactions.

    The pools are paused first, so that no session starts. PostgreSQL chooses the moment for active
    sessions (docker/extension/drain.c), and idle ones are terminated from here. If a transaction
    outlasts ``seconds``, return False and leave the idle sessions connected.
    """
    entries = {(one.pooler, one.name) for one in paused}
    pids = [
        int(row["remote_pid"])
        for pooler, console in consoles.items()
        for row in pgbouncer.server_rows(console)
        if (pooler, row["database"]) in entries and row["link"]
    ]
    if not pids:
        return True
    if forced := failures >= FAILURES:
        progress.console.print(
            "[yellow]⚠[/] Mode session : les transactions qui restent inactives sont annulées."
        )
    grace = SHORT_GRACE_MS if failures else GRACE_MS
    sql = END_SESSIONS.format(
        pids=pids, grace=grace, seconds=seconds, forced=forced, idle=STUCK_SECONDS
    )
    return int(postgres.run_sql(cluster.topology, Patroni(cluster).require_leader(), sql)) == 0

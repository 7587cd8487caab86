"""Clients of the session entries, disconnected between two transactions before a planned stop.

Their entries are paused first, so that no session starts. PostgreSQL chooses the moment for
those at work (docker/extension/drain.c); the idle ones are ended here.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from citadelle.base import progress
from citadelle.clients import pgbouncer, postgres
from citadelle.clients.patroni import Patroni
from citadelle.clients.pgbouncer import Connection, Database
from citadelle.model.cluster import Cluster

# After which no transaction starts. A PostgreSQL of an earlier release lets them start: those are
# not waited for. The second, after a failure: a transaction that opens another connection waits for
# the paused entry, so few must start.
GRACE_MS, SHORT_GRACE_MS = 1000, 100
# From so many failures on, a transaction that is idle for so long is taken for such a one.
FAILURES, IDLE_SECONDS = 3, 1.5
DRAIN = """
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


def drain(
    cluster: Cluster,
    consoles: Mapping[str, Connection],
    paused: Sequence[Database],
    seconds: float,
    failures: int = 0,
) -> bool:
    """End these entries' sessions; False, and the idle ones stay, if a transaction lasts longer."""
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
    sql = DRAIN.format(pids=pids, grace=grace, seconds=seconds, forced=forced, idle=IDLE_SECONDS)
    return int(postgres.run_sql(cluster.topology, Patroni(cluster).require_leader(), sql)) == 0

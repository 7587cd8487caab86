"""Clients of the session entries, disconnected between two transactions before a planned stop.

Their entries are paused first, so that no session starts. PostgreSQL chooses the moment for
those at work (docker/announce/drain.c); the idle ones are ended here.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from citadelle.clients import pgbouncer, postgres
from citadelle.clients.patroni import Patroni
from citadelle.clients.pgbouncer import Connection, Database
from citadelle.model.cluster import Cluster

# Just over GRACE_MS, after which no transaction starts. A PostgreSQL of an earlier release lets
# them start: those are not waited for.
GRACE_SECONDS = 1.1
DRAIN = """
SET pgaudit.log = 'ddl,role';  -- or a line for each look
DO $$
DECLARE
    pids int[] := ARRAY{pids};
    closed timestamptz;
    present bigint;
    running bigint;
BEGIN
    PERFORM set_config('citadelle.drain', pid::text, true) FROM unnest(pids) AS pid;
    closed := clock_timestamp() + interval '{grace} s';
    WHILE clock_timestamp() < closed + interval '{seconds} s' LOOP
        PERFORM pg_sleep(0.02), pg_stat_clear_snapshot();
        SELECT count(*), count(*) FILTER (WHERE clock_timestamp() < closed
            OR coalesce(xact_start < closed, state NOT LIKE 'idle%'))
        INTO present, running FROM pg_stat_activity WHERE pid = ANY (pids);
        EXIT WHEN present = 0;
        PERFORM pg_terminate_backend(pid) FROM pg_stat_activity
        WHERE pid = ANY (pids) AND running = 0;
    END LOOP;
END $$;
SELECT count(*) FROM pg_stat_activity WHERE pid = ANY (ARRAY{pids});
"""


def drain(
    cluster: Cluster, consoles: Mapping[str, Connection], paused: Sequence[Database], seconds: float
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
    sql = DRAIN.format(pids=pids, grace=GRACE_SECONDS, seconds=seconds)
    return int(postgres.run_sql(cluster.topology, Patroni(cluster).require_leader(), sql)) == 0

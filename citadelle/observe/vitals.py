"""What the doctor goes by: figures of the primary, of the application's database, of the poolers.

Only the system's own views and functions are read, whatever the application called its objects.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.clients import pgbouncer, postgres
from citadelle.model.cluster import Cluster

Row = dict[str, Any]
# The rows of each query below, by its name.
Vitals = dict[str, list[Row]]

SERVER = {
    "identifiers": "SELECT datname AS name, age(datfrozenxid) AS age FROM pg_database",
    "feedback": """
        SELECT slot_name AS name, age(xmin) AS age
        FROM pg_replication_slots WHERE xmin IS NOT NULL""",
    "slots": """
        SELECT slot_name AS name, active, wal_status AS status,
            pg_wal_lsn_diff(pg_current_wal_lsn(), restart_lsn)::bigint AS bytes
        FROM pg_replication_slots WHERE NOT temporary""",
    # Who meets an error starts again every five seconds.
    "arrivals": """
        SELECT d.datname AS name, coalesce(w.last_msg_receipt_time IS NOT NULL
            AND (e.apply_error_count = 0 OR a.backend_start < now() - interval '30 s'), false)
            AS follows
        FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
            JOIN pg_stat_subscription_stats e ON e.subid = s.oid
            LEFT JOIN pg_stat_subscription w ON w.subid = s.oid AND w.worker_type = 'apply'
            LEFT JOIN pg_stat_activity a ON a.pid = w.pid""",
    "transactions": """
        SELECT pid, usename AS name, state,
            extract(epoch FROM now() - xact_start)::bigint AS seconds
        FROM pg_stat_activity WHERE backend_type = 'client backend'
            AND xact_start IS NOT NULL AND pid <> pg_backend_pid()
        ORDER BY xact_start LIMIT 3""",
    "connections": """
        SELECT count(*) AS used, current_setting('max_connections')::int AS most
        FROM pg_stat_activity WHERE backend_type = 'client backend'""",
    "spills": """
        SELECT datname AS name, temp_bytes AS bytes, extract(epoch FROM
            now() - coalesce(stats_reset, pg_postmaster_start_time()))::bigint AS seconds
        FROM pg_stat_database WHERE datname IS NOT NULL""",
    "collations": """
        SELECT datname AS name FROM pg_database
        WHERE datcollversion <> pg_database_collation_actual_version(oid)""",
    "reads": """
        SELECT sum(blks_hit)::bigint AS cached, sum(blks_read)::bigint AS read
        FROM pg_stat_database""",
}
DATABASE = {
    "tables": """
        SELECT format('%I.%I', schemaname, relname) AS name, n_live_tup AS live, n_dead_tup AS dead,
            coalesce(last_analyze, last_autoanalyze) IS NOT NULL AS analyzed
        FROM pg_stat_user_tables ORDER BY n_dead_tup + n_live_tup DESC LIMIT 100""",
    "indexes": """
        SELECT format('%I.%I', n.nspname, c.relname) AS name
        FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
            JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE NOT i.indisvalid AND NOT EXISTS
            (SELECT FROM pg_stat_progress_create_index p WHERE p.index_relid = i.indexrelid)
        ORDER BY 1 LIMIT 3""",
    # The column that a sequence fills may end before the sequence does.
    "sequences": """
        SELECT format('%I.%I', s.schemaname, s.sequencename) AS name,
            s.last_value / least(s.max_value, CASE a.atttypid
                WHEN 'int2'::regtype THEN 32767 WHEN 'int4'::regtype THEN 2147483647
                ELSE s.max_value END)::float AS used
        FROM pg_sequences s JOIN pg_namespace n ON n.nspname = s.schemaname
            JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = s.sequencename
            LEFT JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = c.oid
                AND d.refclassid = 'pg_class'::regclass AND d.refobjsubid > 0
            LEFT JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
        WHERE s.increment_by > 0 AND s.last_value > 0 ORDER BY 2 DESC LIMIT 3""",
}
PATIENCE_SECONDS = 30


def read(cluster: Cluster, primary: str) -> Vitals:
    """Return all of it; CitadelleError when the primary does not answer."""
    return {
        **_asked(cluster, primary, SERVER, "postgres"),
        **_asked(cluster, primary, DATABASE, cluster.settings.app_database),
        "pools": list(_pools(cluster)),
    }


def _asked(cluster: Cluster, primary: str, queries: Mapping[str, str], database: str) -> Vitals:
    parts = ", ".join(
        f"'{name}', (SELECT coalesce(json_agg(q), '[]') FROM ({query}) q)"  # noqa: S608  # ours
        for name, query in queries.items()
    )
    sql = f"SET statement_timeout = '{PATIENCE_SECONDS}s'; SELECT json_build_object({parts});"
    said = postgres.run_sql(cluster.topology, primary, sql, database=database)
    found: Vitals = json.loads(said)
    return found


def _pools(cluster: Cluster) -> Iterator[Row]:
    """Yield those of every pooler that answers: `status` names the others."""
    for pooler in cluster.pgbouncer:
        with suppress(CitadelleError), pgbouncer.opened(cluster, pooler) as console:
            for pool in pgbouncer.pools(console):
                yield {**pool, "name": f"{pooler}/{pool['database']}"}

"""What the doctor goes by: figures of the primary, of each database, of the poolers.

Only the system's own views and functions are read, whatever the application called its objects.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from citadelle.clients import engine, postgres
from citadelle.databases import declared, state
from citadelle.model.cluster import Cluster
from citadelle.model.parsing import quoting
from citadelle.model.topology import Topology
from citadelle.observe import pooling

Row = dict[str, Any]
# The rows of each query below, by its name.
Vitals = dict[str, list[Row]]

SERVER = {
    # Without a connection for applications: what a restore has kept, or left unfinished.
    "databases": """
        SELECT datname AS name, datconnlimit = 0 AS closed FROM pg_database
        WHERE NOT datistemplate AND datname <> 'postgres' ORDER BY 1""",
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
# A sequence is not read while a migration holds it.
BOUNDS = f"SET statement_timeout = '{PATIENCE_SECONDS}s'; SET lock_timeout = '2s';"
# What psql has printed counts, also when it stops at an error.
WHATEVER_ENDS = ("sh", "-c", '"$@" 2>&1 || true', "sh")


def read(cluster: Cluster, primary: str) -> Vitals:
    """Return all of it; CitadelleError when the primary does not answer."""
    topology, s = cluster.topology, cluster.settings
    found: Vitals = json.loads(postgres.run_sql(topology, primary, _query(SERVER)))
    there = declared.look(topology, primary)
    found["lost"] = [{"text": t} for t in (*state.lost(s, there), *state.conflicts(s, there))]
    # A declared slot that is lost has its own remedy.
    own = {slot.name for slot in s.catalog.slots}
    found["slots"] = [r for r in found["slots"] if r["status"] != "lost" or r["name"] not in own]
    names = [row["name"] for row in found["databases"] if not row["closed"]]
    found["pools"] = list(pooling.pool_rows(cluster))
    found["shortage"] = list(pooling.shortage(topology, found["pools"]))
    found["needs"] = [row for row in pooling.needs(cluster) if row["base"] in s.databases]
    return found | _inside(topology, primary, names)


def _query(queries: Mapping[str, str]) -> str:
    """Return SQL that prints the rows of all of them on one line."""
    parts = ", ".join(
        f"'{name}', (SELECT coalesce(jsonb_agg(q), '[]') FROM ({query}) q)"  # noqa: S608  # ours
        for name, query in queries.items()
    )
    return f"{BOUNDS} SELECT jsonb_build_object({parts});\n"


def _inside(topology: Topology, primary: str, names: list[str]) -> Vitals:
    """Return the rows of these databases, each with its ``base``; ``unseen`` has the failures."""
    found: Vitals = {kind: [] for kind in (*DATABASE, "unseen")}
    while names:
        lines = _visited(topology, primary, names).split("\n")
        answers = [json.loads(line) for line in lines if line.startswith('{"tables"')]
        for name, answer in zip(names, answers, strict=False):
            for kind, rows in answer.items():
                found[kind] += [{**row, "base": name} for row in rows]
        if names := names[len(answers) :]:
            said = [line for line in lines if "ERROR:" in line or "FATAL:" in line]
            reason = said[-1].rpartition(":  ")[2] if said else "pas de réponse"
            found["unseen"].append({"base": names.pop(0), "reason": reason})
    return found


def _visited(topology: Topology, primary: str, names: list[str]) -> str:
    """Return what one psql prints, from one database to the next until one fails."""
    argv = [*postgres.psql_argv(topology, database=names[0]), "--quiet", "--tuples-only"]
    argv += ["--no-align", "--set=ON_ERROR_STOP=1", "--file=-"]
    sql = query = _query(DATABASE)
    for number, name in enumerate(names[1:]):
        argv.append(f"--set=base{number}=dbname={quoting.conninfo(name)}")
        sql += f'\\connect -reuse-previous=on :"base{number}"\n{query}'
    seconds = PATIENCE_SECONDS * (len(names) + 1)
    container = topology.container(primary)
    return engine.execute(container, *WHATEVER_ENDS, *argv, stdin=sql.encode(), seconds=seconds)

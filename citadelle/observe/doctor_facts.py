"""Collect statistics for `invoke doctor` from the primary, its databases and the poolers.

Only system views and functions are read, whatever names the application gave to its objects.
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
# This maps the name of each query below to its rows.
Facts = dict[str, list[Row]]

SERVER = {
    # A closed database (connection limit 0) was kept, or left unfinished, by a restore.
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
    # An apply worker that hits an error restarts every five seconds.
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
    # A column's type may overflow before its sequence does.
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
QUERY_SECONDS = 30
# The lock timeout avoids waiting for a sequence that a migration has locked.
TIMEOUTS = f"SET statement_timeout = '{QUERY_SECONDS}s'; SET lock_timeout = '2s';"
# psql's output is used even when it stops at an error.
IGNORE_EXIT_CODE = ("sh", "-c", '"$@" 2>&1 || true', "sh")


def read(cluster: Cluster, primary: str) -> Facts:
    """Return all the statistics; raise CitadelleError if the primary does not answer."""
    topology, s = cluster.topology, cluster.settings
    found: Facts = json.loads(postgres.run_sql(topology, primary, _query(SERVER)))
    there = declared.observe(topology, primary)
    found["lost"] = [{"text": t} for t in (*state.lost(s, there), *state.conflicts(s, there))]
    # A declared slot that is lost has its own remedy.
    own = {slot.name for slot in s.catalog.slots}
    found["slots"] = [r for r in found["slots"] if r["status"] != "lost" or r["name"] not in own]
    names = [row["name"] for row in found["databases"] if not row["closed"]]
    found["pools"] = list(pooling.pool_rows(cluster))
    found["shortage"] = list(pooling.session_shortage(topology, found["pools"]))
    found["logins"] = list(pooling.frequent_logins(topology, found["pools"]))
    found["needs"] = [row for row in pooling.session_needs(cluster) if row["base"] in s.databases]
    return found | _per_database(topology, primary, names)


def _query(queries: Mapping[str, str]) -> str:
    """Return SQL that prints the rows of all these queries as one line of JSON."""
    parts = ", ".join(
        f"'{name}', (SELECT coalesce(jsonb_agg(q), '[]') FROM ({query}) q)"  # noqa: S608  # ours
        for name, query in queries.items()
    )
    return f"{TIMEOUTS} SELECT jsonb_build_object({parts});\n"


def _per_database(topology: Topology, primary: str, names: list[str]) -> Facts:
    """Return the rows of these databases, each with its ``base``; ``unseen`` has the failures."""
    found: Facts = {kind: [] for kind in (*DATABASE, "unseen")}
    while names:
        lines = _query_databases(topology, primary, names).split("\n")
        answers = [json.loads(line) for line in lines if line.startswith('{"tables"')]
        for name, answer in zip(names, answers, strict=False):
            for kind, rows in answer.items():
                found[kind] += [{**row, "base": name} for row in rows]
        if names := names[len(answers) :]:
            errors = [line for line in lines if "ERROR:" in line or "FATAL:" in line]
            reason = errors[-1].rpartition(":  ")[2] if errors else "pas de réponse"
            found["unseen"].append({"base": names.pop(0), "reason": reason})
    return found


def _query_databases(topology: Topology, primary: str, names: list[str]) -> str:
    """Run the queries in each database with a single psql, until one fails; return its output."""
    argv = [*postgres.psql_argv(topology, database=names[0]), "--quiet", "--tuples-only"]
    argv += ["--no-align", "--set=ON_ERROR_STOP=1", "--file=-"]
    sql = query = _query(DATABASE)
    for number, name in enumerate(names[1:]):
        argv.append(f"--set=base{number}=dbname={quoting.conninfo(name)}")
        sql += f'\\connect -reuse-previous=on :"base{number}"\n{query}'
    seconds = QUERY_SECONDS * (len(names) + 1)
    container = topology.container(primary)
    return engine.execute(container, *IGNORE_EXIT_CODE, *argv, stdin=sql.encode(), seconds=seconds)

"""Collect statistics for `invoke doctor` from the primary, its databases and the poolers.

Only system views and functions are read, whatever names the application gave to its objects.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from citadelle.clients import engine, pgbackrest, postgres
from citadelle.databases import declared, drift, extensions, kept_databases, state
from citadelle.model.cluster import Cluster
from citadelle.model.network import pools
from citadelle.model.parsing import quoting
from citadelle.model.topology import Topology
from citadelle.observe import pooling
from citadelle.observe.operations import restore_state

Row = dict[str, Any]
# This maps the name of each query below to its rows.
Facts = dict[str, list[Row]]

SERVER = {
    "databases": """
        SELECT datname AS name, datconnlimit IN (0, -2) OR NOT datallowconn AS closed,
            datallowconn AND datconnlimit <> -2 AS reachable
        FROM pg_database WHERE NOT datistemplate AND datname <> 'postgres' ORDER BY 1""",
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
    # These sessions hold a connection while they do no work of their own.
    "holders": """
        SELECT datname AS base, usename AS name, state = 'active' AS locked,
            count(*) AS sessions, (array_agg(pid ORDER BY state_change))[:5] AS pids,
            extract(epoch FROM now() - min(state_change))::bigint AS seconds,
            min(application_name) AS application
        FROM pg_stat_activity WHERE backend_type = 'client backend'
            AND (state LIKE 'idle in transaction%' OR wait_event_type = 'Lock')
            AND state_change < now() - interval '1 s' GROUP BY 1, 2, 3 ORDER BY 4 DESC""",
    # These sessions are at the head of a chain of lock waits; PID 0 is a prepared transaction.
    "blockers": """
        SELECT blocker AS pid, w.datname AS base, count(*) AS sessions, min(b.usename) AS name,
            min(b.state) AS state,
            extract(epoch FROM now() - min(w.state_change))::bigint AS seconds
        FROM pg_stat_activity w, unnest(CASE WHEN w.wait_event_type = 'Lock'
            THEN pg_blocking_pids(w.pid) END) AS blocker
            LEFT JOIN pg_stat_activity b ON b.pid = blocker
        WHERE b.wait_event_type IS DISTINCT FROM 'Lock' GROUP BY 1, 2 ORDER BY 3 DESC LIMIT 3""",
    "connections": """
        SELECT count(*) AS used, current_setting('max_connections')::int AS most
        FROM pg_stat_activity WHERE backend_type = 'client backend'""",
    "spills": """
        SELECT datname AS name, temp_bytes AS bytes, extract(epoch FROM
            now() - coalesce(stats_reset, pg_postmaster_start_time()))::bigint AS seconds
        FROM pg_stat_database WHERE datname IS NOT NULL""",
    "serializable": """
        SELECT rolname AS role, datname AS base FROM pg_db_role_setting
            LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase
        WHERE EXISTS (SELECT FROM unnest(setconfig) AS one
            WHERE lower(one) = 'default_transaction_isolation=serializable') ORDER BY 1, 2""",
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
    "libraries": extensions.BROKEN,
    "indexes": """
        SELECT format('%I.%I', n.nspname, c.relname) AS name
        FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
            JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE NOT i.indisvalid AND NOT EXISTS
            (SELECT FROM pg_stat_progress_create_index p WHERE p.index_relid = i.indexrelid)
        ORDER BY 1 LIMIT 3""",
    # A column's type may overflow before its sequence does. A sequence feeds the column that owns
    # it or whose default calls it, and then every foreign key to that column. A key without a
    # sequence is judged by its statistics: reading the table could run the application's functions.
    "sequences": """
        WITH RECURSIVE sequence AS (
            SELECT c.oid, format('%I.%I', schemaname, sequencename) AS name, last_value AS reached,
                CASE WHEN cycle THEN NULL WHEN increment_by > 0 THEN max_value ELSE min_value END
                AS bound
            FROM pg_sequences JOIN pg_namespace n ON nspname = schemaname
                JOIN pg_class c ON (relnamespace, relname) = (n.oid, sequencename)
            WHERE last_value IS NOT NULL
        ), link AS (
            SELECT conrelid, child, confrelid, parent
            FROM pg_constraint, unnest(conkey, confkey) AS k (child, parent) WHERE contype = 'f'
        ), fed (name, reached, relation, number) AS (
            SELECT name, reached, refobjid, refobjsubid::int2 FROM sequence s
                JOIN pg_depend ON (classid, objid) = ('pg_class'::regclass, s.oid)
                WHERE refobjsubid > 0
            UNION SELECT name, reached, adrelid, adnum FROM sequence s
                JOIN pg_depend ON (refclassid, refobjid) = ('pg_class'::regclass, s.oid)
                JOIN pg_attrdef a ON (classid, objid) = (a.tableoid, a.oid)
            UNION SELECT '', (SELECT max(v) FROM unnest(histogram_bounds::text::int8[]
                    || most_common_vals::text::int8[]) AS v), conrelid, child
                FROM link JOIN pg_attribute p ON (p.attrelid, p.attnum) = (confrelid, parent)
                JOIN pg_attribute f ON (f.attrelid, f.attnum) = (conrelid, child)
                JOIN pg_class c ON c.oid = confrelid JOIN pg_namespace n ON n.oid = relnamespace,
                LATERAL (SELECT * FROM pg_stats s WHERE f.attlen < p.attlen
                    AND p.atttypid IN ('int4'::regtype, 'int8'::regtype)
                    AND (schemaname, tablename, s.attname) = (nspname, relname, p.attname)
                    OFFSET 0) AS statistics
            UNION SELECT name, reached, conrelid, child
                FROM fed JOIN link ON (confrelid, parent) = (relation, number)
        )
        SELECT * FROM (
            SELECT name, '' AS "column", reached / nullif(bound, 0)::float AS used FROM sequence
            UNION ALL (SELECT DISTINCT ON (2) name, format('%s.%I', relation::regclass, attname),
                abs(reached::float) / CASE attlen WHEN 2 THEN 32767 ELSE 2147483647 END
            FROM fed JOIN pg_attribute ON (attrelid, attnum) = (relation, number)
                JOIN pg_type t ON t.oid = atttypid
            WHERE reached IS NOT NULL
                AND ARRAY[atttypid, typbasetype] && ARRAY['int2', 'int4']::regtype[]::oid[]
            ORDER BY 2, 3 DESC, 1 DESC)
        ) AS counters WHERE used > 0 ORDER BY used DESC, 2 DESC LIMIT 10""",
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
    kept = kept_databases.read(topology, primary)
    for row in found["databases"]:
        row.update(declared=row["name"] in s.databases, kept_from=kept.get(row["name"], ""))
    found["drift"] = [{"drift": one} for one in drift.read(topology, primary)]
    found["stopped"] = [{"text": text} for text in pgbackrest.stopped(topology, cluster.pg)]
    reachable = (row for row in found["databases"] if row["reachable"])
    names = [row["name"] for row in reachable if row["declared"] or not row["closed"]]
    found["pools"] = list(pooling.pool_rows(cluster))
    served = {one.name: one.database for one in pools.entries(topology)}
    found["pools"] = [row | {"base": served.get(row["database"])} for row in found["pools"]]
    found["shortage"] = list(pooling.session_shortage(topology, found["pools"]))
    found["logins"] = list(pooling.frequent_logins(topology, found["pools"]))
    found["tunnelled"] = list(pooling.tunnelled(topology))
    found["needs"] = [row for row in pooling.session_needs(cluster) if row["base"] in s.databases]
    found |= _per_database(topology, primary, names)
    for row in found["libraries"]:
        found["lost"].append({"text": extensions.broken_message(s, row["base"], row["name"])})
    found["put_aside"] = [{"node": node} for node in restore_state.keeping_former(cluster)]
    return found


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

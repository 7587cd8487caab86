"""Collect statistics for `invoke doctor` from the primary, its databases and the poolers.

Only system views and functions are read, whatever names the application gave to its objects. The
one exception is doctor_sequences.sql, which reads keys with their owner's rights.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Mapping

from citadelle.clients import pgbackrest, postgres
from citadelle.databases import (
    declared,
    drift,
    every_database,
    extensions,
    kept_databases,
    replica_identity,
    state,
)
from citadelle.model.cluster import Cluster
from citadelle.model.network import pools
from citadelle.model.topology import Topology
from citadelle.observe import (
    doctor_bloat,
    doctor_locks,
    doctor_sequences,
    notify_queue,
    pooling,
)
from citadelle.observe.doctor_advice import Facts, Row
from citadelle.observe.operations import restore_state

SERVER = {
    "databases": """
        SELECT datname AS name, datconnlimit = 0 OR NOT datallowconn AS closed,
            datconnlimit = -2 AS invalid, datistemplate AS template, datallowconn AS reachable
        FROM pg_database WHERE datname NOT IN ('postgres', 'template0') ORDER BY 1""",
    "identifiers": """
        SELECT datname AS name, age(datfrozenxid) AS age, mxid_age(datminmxid) AS multixact_age,
            datallowconn AS reachable
        FROM pg_database WHERE datconnlimit <> -2""",
    # A healthy standby sends back the oldest transaction of the primary, and is not its cause.
    "feedback": """
        SELECT slot_name AS name, active, age(xmin) AS age FROM pg_replication_slots
        WHERE age(xmin) > age(pg_snapshot_xmin(pg_current_snapshot())::xid)""",
    # A prepared transaction's locks have no PID; one of them is on its own transaction ID.
    "prepared": """
        WITH locks AS MATERIALIZED (
            SELECT *, (locktype, database, relation, transactionid, classid, objid)::text AS target
            FROM pg_locks WHERE pid IS NULL OR NOT granted)
        SELECT gid, database AS base, owner, age(transaction) AS age,
            extract(epoch FROM now() - prepared)::bigint AS seconds,
            EXISTS (SELECT FROM locks own JOIN locks held USING (virtualtransaction)
                JOIN locks wanted ON wanted.target = held.target AND NOT wanted.granted
                WHERE own.transactionid = transaction AND own.granted) AS blocks
        FROM pg_prepared_xacts ORDER BY prepared""",
    "catalog_locks": """
        SELECT DISTINCT datname AS base, pid FROM pg_locks JOIN pg_database d ON d.oid = database
        WHERE relation < 16384 AND mode = 'AccessExclusiveLock' AND granted AND pid IS NOT NULL""",
    "notifications": notify_queue.QUERY,
    "slots": """
        SELECT slot_name AS name, active, wal_status AS status,
            pg_wal_lsn_diff(pg_current_wal_lsn(), restart_lsn)::bigint AS bytes
        FROM pg_replication_slots WHERE NOT temporary""",
    "transactions": """
        SELECT pid, usename AS name, datname AS base, state, coalesce(age(backend_xid), 0) AS age,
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
    "lock_waits": doctor_locks.SESSIONS,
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
    "reads": """
        SELECT sum(blks_hit)::bigint AS cached, sum(blks_read)::bigint AS read
        FROM pg_stat_database""",
}
# A statement that runs CONCURRENTLY keeps this lock until it ends. Autovacuum takes it too.
BEING_CHANGED = """
    SELECT relation FROM pg_locks JOIN pg_stat_activity USING (pid)
    WHERE locktype = 'relation' AND mode = 'ShareUpdateExclusiveLock'
        AND datname = current_database() AND backend_type <> 'autovacuum worker'"""
DATABASE = {
    "tables": """
        SELECT format('%I.%I', schemaname, relname) AS name, n_live_tup AS live, n_dead_tup AS dead,
            coalesce(last_analyze, last_autoanalyze) IS NOT NULL AS analyzed
        FROM pg_stat_user_tables WHERE schemaname !~ '^pg_temp_'
        ORDER BY n_dead_tup + n_live_tup DESC LIMIT 100""",
    # For each of the two ages, this is the table that gives the database its own.
    "unfrozen": """
        SELECT kind, oid::regclass::text AS name, (SELECT min(pid) FROM pg_stat_progress_vacuum
            WHERE relid = oldest.oid AND datname = current_database()) AS worker
        FROM ((SELECT 'age' AS kind, oid FROM pg_class WHERE relkind IN ('r', 'm', 't')
                ORDER BY age(relfrozenxid) DESC, relpages DESC LIMIT 1)
            UNION ALL (SELECT 'multixact_age', oid FROM pg_class WHERE relkind IN ('r', 'm', 't')
                ORDER BY mxid_age(relminmxid) DESC, relpages DESC LIMIT 1)) AS oldest""",
    "bloat": doctor_bloat.QUERY,
    "sequence_ranges": doctor_sequences.RANGES,
    "unidentified": f"{replica_identity.PUBLISHED} LIMIT 20",
    "libraries": extensions.BROKEN,
    "extensions": """
        SELECT name, installed_version AS installed, default_version AS available
        FROM pg_available_extensions WHERE CASE WHEN installed_version <> default_version
            THEN EXISTS (SELECT FROM pg_extension_update_paths(name) WHERE path IS NOT NULL
                AND (source, target) = (installed_version, default_version)) END ORDER BY 1""",
    # REINDEX CONCURRENTLY leaves a copy beside the index, and names it so (manual, REINDEX). An
    # index that is not live was being dropped.
    "indexes": f"""
        SELECT indexrelid::regclass::text AS name, indisunique AS unique,
            relispartition AS attached,
            NOT indislive OR relname ~ '_cc(new|old)[0-9]*$' AND EXISTS (SELECT FROM pg_index o
                WHERE (o.indrelid, o.indkey) = (i.indrelid, i.indkey) AND o.indexrelid <> c.oid)
            AS leftover
        FROM pg_index i JOIN pg_class c ON c.oid = indexrelid
        WHERE NOT indisvalid AND relkind = 'i' AND indrelid NOT IN ({BEING_CHANGED})
            AND indexrelid NOT IN ({BEING_CHANGED})
        ORDER BY 1 LIMIT 20""",  # noqa: S608  # a constant
    # No REINDEX completes an index that was created ON ONLY a partitioned table.
    "partitioned_indexes": f"""
        SELECT indexrelid::regclass::text AS name, CASE WHEN k.oid IS NULL
            THEN format('DROP INDEX %s; %s', indexrelid::regclass,
                replace(pg_get_indexdef(indexrelid), format('INDEX %I ON ONLY ', relname),
                    format('INDEX %I ON ', relname)))
            ELSE format('ALTER TABLE %s DROP CONSTRAINT %2$I, ADD CONSTRAINT %2$I %3$s',
                indrelid::regclass, conname, pg_get_constraintdef(k.oid)) END AS rebuild
        FROM pg_index JOIN pg_class c ON c.oid = indexrelid
            LEFT JOIN pg_constraint k ON conindid = c.oid AND contype IN ('p', 'u', 'x')
        WHERE NOT indisvalid AND relkind = 'I' AND NOT relispartition AND NOT EXISTS
            (SELECT FROM pg_partition_tree(indrelid) WHERE relid IN ({BEING_CHANGED}))
        ORDER BY 1 LIMIT 20""",  # noqa: S608  # a constant
    # DETACH PARTITION CONCURRENTLY holds no lock while it waits for older transactions.
    "detachments": """
        SELECT inhparent::regclass::text AS parent, inhrelid::regclass::text AS name
        FROM pg_inherits WHERE inhdetachpending AND NOT EXISTS (SELECT FROM pg_stat_activity
            WHERE CASE WHEN datname = current_database() AND wait_event_type = 'Lock'
                THEN query ~* 'detach[[:space:]]+partition' END) ORDER BY 2""",
    # A column's type may overflow before its sequence does. A sequence feeds the column that owns
    # it or whose default calls it, and then every foreign key to that column. A key without a
    # sequence is judged by its statistics: reading the table could run the application's functions.
    "sequences": """
        WITH RECURSIVE sequence AS (
            SELECT seqrelid AS oid, seqrelid::regclass::text AS name, value::int8 AS reached,
                CASE WHEN seqcycle THEN NULL WHEN seqincrement > 0 THEN seqmax ELSE seqmin END
                AS bound
            FROM jsonb_each_text(current_setting('doctor.reached')::jsonb)
                JOIN pg_sequence ON seqrelid = key::oid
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
            SELECT name, '' AS "column", reached / nullif(bound, 0)::float AS used,
                format('ALTER SEQUENCE %s AS bigint NO %s', name,
                    CASE WHEN bound > 0 THEN 'MAXVALUE' ELSE 'MINVALUE' END) AS widen
            FROM sequence
            UNION ALL (SELECT DISTINCT ON (2) name, format('%s.%I', relation::regclass, attname),
                abs(reached::float) / CASE attlen WHEN 2 THEN 32767 ELSE 2147483647 END,
                format('ALTER TABLE %s ALTER %I TYPE bigint',
                    coalesce(pg_partition_root(relation), relation::regclass), attname)
            FROM fed JOIN pg_attribute ON (attrelid, attnum) = (relation, number)
                JOIN pg_type t ON t.oid = atttypid
            WHERE reached IS NOT NULL
                AND ARRAY[atttypid, typbasetype] && ARRAY['int2', 'int4']::regtype[]::oid[]
            ORDER BY 2, 3 DESC, 1 DESC)
        ) AS counters WHERE used > 0 ORDER BY used DESC, 2 DESC LIMIT 10""",
}
# A sequence that has been read stays locked until the transaction ends, and thousands of them would
# fill the table of locks that the applications share. So they are read in several transactions,
# into a setting of the session. A value far from any bound is left out.
READ_SEQUENCES = r"""
SET doctor.reached = '{}';
SELECT format($$SELECT WHERE set_config('doctor.reached', (SELECT (current_setting('doctor.reached')
    ::jsonb || coalesce(jsonb_object_agg(seqrelid, reached), '{}'))::text
    FROM pg_sequence, pg_sequence_last_value(seqrelid) AS reached WHERE seqrelid = ANY (%L)
        AND abs(reached::numeric) > least(32767,
            abs(CASE WHEN seqincrement > 0 THEN seqmax ELSE seqmin END::numeric)) / 2
    ), false) IS NULL$$, array_agg(seqrelid))
FROM (SELECT seqrelid, row_number() OVER () / 500 AS batch
    FROM pg_sequence JOIN pg_class ON oid = seqrelid WHERE relpersistence <> 't') AS sequences
GROUP BY batch \gexec
"""
QUERY_SECONDS = 30
# The keys of a database are read by many queries.
KEYS_SECONDS = 180
# The lock timeout avoids waiting for a sequence that a migration has locked.
TIMEOUTS = f"SET statement_timeout = '{QUERY_SECONDS}s'; SET lock_timeout = '2s'; SET jit = off;"


def read(cluster: Cluster, primary: str, report: Callable[[str], None] = lambda _: None) -> Facts:
    """Return all the statistics; raise CitadelleError if the primary does not answer."""
    topology, s = cluster.topology, cluster.settings
    found = of_postgresql(topology, primary, s.databases, report)
    there = declared.observe(topology, primary)
    found["lost"] = [{"text": t} for t in (*state.lost(s, there), *state.conflicts(s, there))]
    # A declared slot that is lost has its own remedy.
    own = {slot.name for slot in s.catalog.slots}
    found["slots"] = [r for r in found["slots"] if r["status"] != "lost" or r["name"] not in own]
    for row in (*found["slots"], *found["feedback"]):
        row.update(node=row["name"] in cluster.pg, declared=row["name"] in own)
    found["drift"] = [{"drift": one} for one in drift.read(topology, primary)]
    found["stopped"] = [{"text": text} for text in pgbackrest.stopped(topology, cluster.pg)]
    found["pools"] = list(pooling.pool_rows(cluster))
    served = {one.name: one.database for one in pools.entries(topology)}
    found["pools"] = [row | {"base": served.get(row["database"])} for row in found["pools"]]
    found["shortage"] = list(pooling.session_shortage(topology, found["pools"]))
    found["logins"] = list(pooling.frequent_logins(topology, found["pools"]))
    found["tunnelled"] = list(pooling.tunnelled(topology))
    found["single_entries"] = list(pooling.single_entry_server(topology))
    found["needs"] = [row for row in pooling.session_needs(cluster) if row["base"] in s.databases]
    for row in found["libraries"]:
        found["lost"].append({"text": extensions.broken_message(s, row["base"], row["name"])})
    found["put_aside"] = [{"node": node} for node in restore_state.keeping_former(cluster)]
    return found


def of_postgresql(
    topology: Topology,
    primary: str,
    known: Collection[str],
    report: Callable[[str], None] = lambda _: None,
) -> Facts:
    """Return the rows of the server and of its databases, of which ``known`` are declared.

    Each row of a database has its ``base``, and ``unseen`` has the databases that gave none.
    """
    found: Facts = json.loads(postgres.run_sql(topology, primary, _query(SERVER)))
    found["blockers"] = doctor_locks.queues(found.pop("lock_waits"))
    kept = kept_databases.read(topology, primary)
    for row in found["databases"]:
        row.update(declared=row["name"] in known, kept_from=kept.get(row["name"], ""))
    names = _examined(found["databases"], known)
    run = every_database.on_node(topology, primary, QUERY_SECONDS * (len(names) + 1))
    answers = every_database.read(run, _query(DATABASE, READ_SEQUENCES), names)
    found |= {kind: [] for kind in DATABASE}
    for name, output in answers.outputs.items():
        for kind, rows in json.loads(output).items():
            found[kind] += [row | {"base": name, "declared": name in known} for row in rows]
    found["unseen"] = [{"base": one.name, "reason": one.reason} for one in answers.unread]
    visits = [*doctor_sequences.visits(found.pop("sequence_ranges"))]
    keys = []
    for number, (bases, script) in enumerate(visits, start=1):
        report(f"clés et séquences, lot {number} sur {len(visits)}")
        run = every_database.on_node(topology, primary, KEYS_SECONDS + QUERY_SECONDS * len(bases))
        keys.append(every_database.read(run, TIMEOUTS + script, bases))
    return found | doctor_sequences.facts_of(keys)


def bloat(
    topology: Topology, primary: str, known: Collection[str]
) -> tuple[list[Row], list[every_database.Unread]]:
    """Return only the rows about bloat, and the databases that gave none."""
    listed = postgres.run_sql(topology, primary, _query({"databases": SERVER["databases"]}))
    names = _examined(json.loads(listed)["databases"], known)
    run = every_database.on_node(topology, primary, QUERY_SECONDS * (len(names) + 1))
    answers = every_database.read(run, _query({"bloat": doctor_bloat.QUERY}), names)
    rows = []
    for name, output in answers.outputs.items():
        rows += [row | {"base": name} for row in json.loads(output)["bloat"]]
    return rows, answers.unread


def _examined(databases: list[Row], known: Collection[str]) -> list[str]:
    # The others have their own advice, and a session in a template would keep it from being copied.
    return [
        row["name"]
        for row in databases
        if not row["invalid"] and (row["name"] in known or not (row["closed"] or row["template"]))
    ]


def _query(queries: Mapping[str, str], before: str = "") -> str:
    """Return SQL that prints the rows of all these queries as one line of JSON."""
    parts = ", ".join(
        f"'{name}', (SELECT coalesce(jsonb_agg(q), '[]') FROM ({query}) q)"  # noqa: S608  # ours
        for name, query in queries.items()
    )
    return f"{TIMEOUTS} {before} SELECT jsonb_build_object({parts});\n"

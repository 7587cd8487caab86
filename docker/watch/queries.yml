# What postgres_exporter does not measure by itself, or only by application_name, which each client
# chooses. Shared views, read from the database "postgres": one connection serves every database,
# those to come too. Counts and ages only, never the text of a query.
citadelle_database:
  query: |
    SELECT d.datname, count(a.pid) AS lock_waits
    FROM pg_catalog.pg_database AS d
    LEFT JOIN pg_catalog.pg_stat_activity AS a ON a.datid = d.oid AND a.wait_event_type = 'Lock'
    WHERE d.datallowconn AND NOT d.datistemplate
    GROUP BY d.datname
  metrics:
    - datname: {usage: LABEL, description: Name of the database}
    - lock_waits: {usage: GAUGE, description: Sessions that wait for a lock}
# config/postgresql/ouverture.sql.j2 decides, for `invoke status` too.
citadelle_database_access:
  query: |
    SELECT datname, rolname, reason, 1 AS refused FROM citadelle.database_access WHERE reason <> ''
  metrics:
    - datname: {usage: LABEL, description: Name of the database}
    - rolname: {usage: LABEL, description: Name of the account that was judged}
    - reason: {usage: LABEL, description: What refuses it}
    - refused: {usage: GAUGE, description: A declared database refuses logins or writes}
# A consumer that polls by SQL is rarely seen active, so only this age shows that it still reads.
citadelle_logical_slot:
  query: |
    SELECT slot_name, database,
      coalesce(extract(epoch FROM now() - inactive_since), 0)::float8 AS inactive_seconds
    FROM pg_catalog.pg_replication_slots
    WHERE slot_type = 'logical'
  metrics:
    - slot_name: {usage: LABEL, description: Name of the slot}
    - database: {usage: LABEL, description: Name of its database}
    - inactive_seconds: {usage: GAUGE, description: Time since a consumer last read it}
# docker/extension/needs.c, which bounds the names of applications that a role can bring.
citadelle_session_need:
  query: |
    SELECT d.datname, r.rolname AS usename, n.application, n.kind, n.count AS events
    FROM json_to_recordset(current_setting('citadelle.session_needs', true)::json)
      AS n (datid oid, usesysid oid, application text, kind text, count float8)
    JOIN pg_catalog.pg_database AS d ON d.oid = n.datid
    JOIN pg_catalog.pg_roles AS r ON r.oid = n.usesysid
  metrics:
    - datname: {usage: LABEL, description: Name of the database}
    - usename: {usage: LABEL, description: Name of the role}
    - application: {usage: LABEL, description: Its application_name}
    - kind: {usage: LABEL, description: Kind of session state}
    - events: {usage: GAUGE, description: Times that transaction pooling refused or dropped it}
# The imports of `invoke db.import`, on the primary. A worker that fails is restarted every five
# seconds, so a scrape may see it alive; the count of errors then tells. That count alone shows a
# table whose first copy fails.
citadelle_import:
  query: |
    SELECT count(*) FILTER (WHERE NOT EXISTS (
        SELECT FROM pg_catalog.pg_stat_subscription AS w
        JOIN pg_catalog.pg_stat_activity AS a ON a.pid = w.pid
        WHERE w.subid = s.oid AND w.worker_type = 'apply'
          AND (w.received_lsn IS NOT NULL OR a.wait_event = 'LogicalApplyMain')
          AND (greatest(w.last_msg_receipt_time, a.backend_start) > now() - interval '6 min'
            OR a.wait_event = 'LogicalSyncStateChange'))) AS stalled,
      coalesce(sum(e.apply_error_count + e.sync_error_count), 0)::float8 AS errors
    FROM pg_catalog.pg_subscription AS s
    LEFT JOIN pg_catalog.pg_stat_subscription_stats AS e ON e.subid = s.oid
    WHERE s.subname = 'citadelle_import'
    HAVING NOT pg_catalog.pg_is_in_recovery()
  metrics:
    - stalled: {usage: GAUGE, description: Imports that receive nothing from their source server}
    - errors: {usage: GAUGE, description: Errors of the imports in progress}

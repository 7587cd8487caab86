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
# A consumer that polls by SQL is nearly never seen active: only this age tells that it still comes.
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

"""Define the SQL statements of an import, for the source and for this cluster."""

from __future__ import annotations

from citadelle.databases.imports import obstacles
from citadelle.databases.imports.workers import RECEIVES, SUBSCRIPTION

# The name of the role and publication that docs/exemples/ancien_serveur.sql creates at the source.
ACCOUNT = "citadelle"
# Keeps the password out of pg_stat_activity, the statement statistics and the audit trail.
HIDE_FROM_LOGS = """
SET track_activities = off; SET pg_stat_statements.track = 'none'; SET pgaudit.log = 'none';
SET log_min_duration_statement = -1;
SET auto_explain.log_min_duration = -1;
"""

OWN = f"""
FROM pg_catalog.pg_subscription s JOIN pg_catalog.pg_database d ON d.oid = s.subdbid
WHERE s.subname = '{SUBSCRIPTION}' AND d.datname = pg_catalog.current_database()
"""
STORED_DSN = f"SELECT s.subconninfo AS source {OWN}"
# Double quotes are doubled, because `\connect` strips them from its argument as from a name.
CONNECT = r"""
SELECT '"' || replace(:'source', '"', '""') || '"' AS source \gset
\connect :source
SET search_path = ''; SET client_encoding = 'UTF8';
SET standard_conforming_strings = on; SET quote_all_identifiers = off;
"""
STATE = f"""
SELECT pg_catalog.json_build_array(
  (SELECT count(*) FROM pg_catalog.pg_subscription_rel r WHERE r.srsubid = s.oid),
  (SELECT count(*) FROM pg_catalog.pg_subscription_rel r
   WHERE r.srsubid = s.oid AND r.srsubstate = 'r'),
  (SELECT coalesce(sum(e.apply_error_count + e.sync_error_count), 0)
   FROM pg_catalog.pg_stat_subscription_stats e WHERE e.subid = s.oid),
  {RECEIVES}) {OWN};
"""  # noqa: S608  # ours
# Runs at the source, unprivileged: finds what would be lost or would interrupt the copy.
OBSTACLES = f"""
SELECT 'wal' FROM pg_catalog.pg_settings WHERE name = 'wal_level' AND setting <> 'logical'
UNION ALL SELECT 'tables' WHERE EXISTS (
  SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE n.nspname !~ '^pg_' AND n.nspname <> 'information_schema' AND c.relpersistence = 'p'
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d WHERE d.objid = c.oid AND d.deptype = 'e')
    AND CASE c.relkind
      WHEN 'S' THEN NOT pg_catalog.has_sequence_privilege(c.oid, 'SELECT')
      WHEN 'r' THEN NOT EXISTS (
        SELECT FROM pg_catalog.pg_publication_tables p
        WHERE (p.pubname, p.schemaname, p.tablename) = ('{ACCOUNT}', n.nspname, c.relname))
      ELSE false END)
UNION ALL SELECT 'objets' WHERE EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata);
"""  # noqa: S608  # ours
# Runs at the source too. A slot is created only once every open transaction has ended.
OBSTACLES_TO_BEGIN = """
SELECT 'slot' FROM pg_replication_slots WHERE slot_name = '{}'
UNION ALL SELECT 'slots' WHERE 3 > least(
  current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots),
  current_setting('max_wal_senders')::int - (SELECT count(*) FROM pg_stat_replication))
UNION ALL SELECT 'role' FROM pg_roles
  WHERE rolname = CURRENT_USER AND NOT (rolsuper OR rolreplication AND rolbypassrls)
UNION ALL SELECT 'prepared' WHERE EXISTS (
  SELECT FROM pg_prepared_xacts WHERE prepared < now() - interval '1 min');
"""
REMEDIES = {
    "wal": "wal_level n'y est pas « logical » : ALTER SYSTEM, puis redémarrez-le",
    "tables": f"des tables ne suivraient pas : jouez-y {obstacles.SCRIPT}",
    "objets": "des grands objets ne suivraient pas : reprenez la base par pg_dump",
    "slot": "il a déjà le slot de cet import : si aucun autre cluster ne le lit, lancez-y "
    "SELECT pg_drop_replication_slot('{slot}')",
    "slots": "il n'a pas trois slots libres : finissez un autre import, ou augmentez-y "
    "max_replication_slots et max_wal_senders",
    "role": f"son rôle {ACCOUNT} ne lirait pas tout : ALTER ROLE {ACCOUNT} REPLICATION BYPASSRLS",
    "reglages": f"ses réglages ne suivraient pas tous : rejouez-y {obstacles.SCRIPT}",
    "prepared": "une transaction préparée y retiendrait la copie : terminez-la (pg_prepared_xacts)",
}
TABLES = f"""
SELECT pg_catalog.to_json(pg_catalog.format('%I.%I', schemaname, tablename))
FROM pg_catalog.pg_publication_tables WHERE pubname = '{ACCOUNT}';
"""  # noqa: S608  # ours
# Finds the tables that are not empty here, and would get duplicate rows.
FILLED = """
SELECT name FROM json_array_elements_text({}) AS name WHERE pg_relation_size(to_regclass(name)) > 0;
"""
ABSENT = "SELECT name FROM json_array_elements_text({}) AS name WHERE to_regclass(name) IS NULL;"
SESSIONS = """
SELECT DISTINCT coalesce(nullif(application_name, ''), usename) FROM pg_catalog.pg_stat_activity
WHERE datname = pg_catalog.current_database() AND usename <> CURRENT_USER;
"""
# Only flushed WAL is sent. Without this commit, a quiet server would take up to 15 s to flush the
# records that the comparison's reads have written.
POSITION = "SELECT pg_catalog.pg_current_wal_lsn() FROM pg_catalog.txid_current();"
CONFIRMED = """
SELECT CASE WHEN to_jsonb(s) ->> 'wal_status' = 'lost' THEN 'lost'
  ELSE coalesce(confirmed_flush_lsn >= '{}', false)::text END
FROM pg_replication_slots s WHERE slot_name = '{}';
"""
# An extension's sequences stay as they are here, like its tables.
OWN_SEQUENCES = """
FROM (SELECT format('%I.%I', nspname, relname) AS name
  FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
  WHERE relkind = 'S' AND relpersistence <> 't' AND NOT EXISTS (
    SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e'))) AS one
"""
SEQUENCE_NAMES = f"SELECT to_json(name) {OWN_SEQUENCES};"
# Each sequence is read directly, to get its is_called flag. The application waits meanwhile, so one
# round trip to the source reads a hundred of them.
SEQUENCES = rf"""
SELECT string_agg(
  format('SELECT json_build_array(%L, last_value, is_called) FROM %s', name, name), ' UNION ALL ')
FROM (SELECT name, row_number() OVER () / 100 AS batch {OWN_SEQUENCES}) AS numbered
GROUP BY batch \gexec
"""  # noqa: S608  # ours
# ancien_serveur.sql records, in its publication's comment, the identities that it has replaced.
FORMER_IDENTITIES = rf"""
SELECT json_build_array(c.oid::regclass, recorded.value) FROM pg_publication p,
  json_each_text(substring(obj_description(p.oid, 'pg_publication') FROM '^\{{.*\}}$')::json)
    AS recorded
JOIN pg_class c ON c.oid::text = recorded.key WHERE pubname = '{ACCOUNT}';
"""  # noqa: S608  # ours
# A schema that was dumped after that script has brought its publication and its identities here.
# A table that another publication holds would refuse every UPDATE without its identity.
RESTORE_IDENTITIES = rf"""
BEGIN;
SET LOCAL lock_timeout = '10s';
SELECT 'DROP PUBLICATION {ACCOUNT}' FROM pg_publication WHERE pubname = '{ACCOUNT}' \gexec
SELECT format('ALTER TABLE ONLY %s REPLICA IDENTITY %s', c.oid::regclass, identity)
FROM json_array_elements({{}}) AS recorded
JOIN unnest(ARRAY['DEFAULT', 'NOTHING']) AS identity ON identity = recorded ->> 1
JOIN pg_class c ON c.oid = to_regclass(recorded ->> 0)
WHERE relreplident = 'f' AND c.oid::regclass::text NOT IN (
  SELECT format('%I.%I', schemaname, tablename)
  FROM pg_publication_tables JOIN pg_publication USING (pubname) WHERE pubupdate OR pubdelete)
\gexec
COMMIT;
"""  # noqa: S608  # ours
SET_SEQUENCES = """
SELECT pg_catalog.setval(
  (one ->> 0)::pg_catalog.regclass, (one ->> 1)::pg_catalog.int8, (one ->> 2)::pg_catalog.bool)
FROM pg_catalog.json_array_elements({}) AS one;
"""

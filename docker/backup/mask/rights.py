"""Lend the tables of a disposable copy to the unprivileged role that masks them.

Writing a row runs the application's code (checks, indexes, generated columns), and a rule is code
too. The superuser therefore only changes definitions, and afterwards puts each one back.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from backup.mask.report import Report
from psycopg import Connection

# It logs in directly, so that no RESET leads back to the superuser.
ROLE = "citadelle_mask"
SETTINGS = {
    "event_triggers": "off",
    # An error's message may quote a row.
    "log_min_messages": "panic",
    "lc_messages": "C",
    "statement_timeout": "0",
    "transaction_timeout": "0",
    "lock_timeout": "0",
    "idle_session_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "temp_file_limit": "-1",
    "default_transaction_read_only": "off",
    "synchronous_commit": "off",
    # With these, a value's text is read back as it was, and has the form that the rules expect.
    "datestyle": "ISO",
    "intervalstyle": "postgres",
    "timezone": "UTC",
    "bytea_output": "hex",
    "extra_float_digits": "3",
    "array_nulls": "on",
    "xmloption": "content",
    "standard_conforming_strings": "on",
}
# Each row is a change, and the statement that undoes it unless DROP OWNED does. A trigger could
# copy old values elsewhere; session_replication_role would still fire those that are ENABLE ALWAYS,
# and would skip the check of deferrable keys. TRUNCATE and COPY fire no rewrite rule.
CHANGES = f"""
WITH schemas AS (
  SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema'
), relations AS (
  SELECT oid::regclass AS name, relkind, relowner::regrole AS owner FROM pg_class
  WHERE relnamespace IN (TABLE schemas))
SELECT format('GRANT CONNECT, TEMPORARY ON DATABASE %I TO {ROLE}', current_database()), NULL
UNION ALL SELECT format('GRANT USAGE ON SCHEMA %s TO {ROLE}', oid::regnamespace), NULL FROM schemas
UNION ALL SELECT format('ALTER TABLE %s OWNER TO {ROLE}', name),
  format('ALTER TABLE %s OWNER TO %s', name, owner)
  FROM relations WHERE relkind IN ('r', 'p', 'v', 'm')
UNION ALL SELECT format('ALTER DOMAIN %s OWNER TO {ROLE}', oid::regtype),
  format('ALTER DOMAIN %s OWNER TO %s', oid::regtype, typowner::regrole)
  FROM pg_type WHERE oid IN (SELECT contypid FROM pg_constraint WHERE NOT convalidated)
UNION ALL SELECT format('ALTER TABLE ONLY %s DISABLE TRIGGER %I', name, tgname),
  format('ALTER TABLE ONLY %s ENABLE %s TRIGGER %I', name,
    CASE tgenabled WHEN 'A' THEN 'ALWAYS' WHEN 'R' THEN 'REPLICA' END, tgname)
  FROM pg_trigger JOIN relations ON name = tgrelid
  WHERE NOT tgisinternal AND tgenabled <> 'D' AND relkind IN ('r', 'p')
UNION ALL SELECT format('ALTER ROUTINE %s SECURITY INVOKER', oid::regprocedure),
  format('ALTER ROUTINE %s SECURITY DEFINER', oid::regprocedure) FROM pg_proc WHERE prosecdef
UNION ALL SELECT format('GRANT EXECUTE ON ROUTINE %s TO {ROLE}', p.oid::regprocedure), NULL
  FROM pg_proc p JOIN pg_language l ON l.oid = prolang
  WHERE lanpltrusted AND pronamespace IN (TABLE schemas)
    AND NOT has_function_privilege('{ROLE}', p.oid, 'EXECUTE')
"""  # noqa: S608  # a constant


@contextmanager
def lent(admin: Connection, report: Report) -> Iterator[None]:
    """Create the role for the time of the block. After an error, the copy is only fit to erase."""
    admin.execute(f"CREATE ROLE {ROLE} LOGIN BYPASSRLS")
    for name, value in SETTINGS.items():
        admin.execute(f"ALTER ROLE {ROLE} SET {name} = '{value}'")
    changes = admin.execute(CHANGES).fetchall()
    for change, _ in report.each("préparation de la copie", changes):
        admin.execute(change)
    yield
    for undo in report.each("remise en état de la copie", [undo for _, undo in changes if undo]):
        admin.execute(undo)
    admin.execute(f"DROP OWNED BY {ROLE}; DROP ROLE {ROLE}")

"""Import a database from another PostgreSQL by logical replication, then cut over to it.

The subscription (PostgreSQL manual, 29) connects through a relay container that can reach only the
source server (config/pod/import.conf.j2). Each row is written with the privileges of its table's
owner. The source's answers are treated as data, and never become part of the SQL that runs here.
The two servers' catalogs are compared to report what the copy lacks.
"""

from __future__ import annotations

import hashlib
import json
import re
import shlex
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from psycopg import sql
from psycopg.conninfo import make_conninfo

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.clients import engine
from citadelle.clients.postgres import run_sql
from citadelle.databases import comparison, role_settings
from citadelle.databases.comparison import Inventory
from citadelle.databases.imports import obstacles
from citadelle.databases.imports.obstacles import Findings, RunSql
from citadelle.databases.imports.workers import RECEIVES, SUBSCRIPTION
from citadelle.model.catalog import DBA, GROUP_PROFILES
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import literal

# The name of the role and publication that docs/exemples/ancien_serveur.sql creates at the source.
ACCOUNT = "citadelle"
# Keeps the password out of pg_stat_activity, the statement statistics and the audit trail.
HIDE_FROM_LOGS = """
SET track_activities = off; SET pg_stat_statements.track = 'none'; SET pgaudit.log = 'none';
SET log_min_duration_statement = -1;
SET auto_explain.log_min_duration = -1;
"""
# How long the start of the copy waits for the transactions that are open at the source.
BEGIN_SECONDS = 300
# Polling intervals: for the table copy, then for the last writes, while the application waits.
COPY_POLL_SECONDS, CUTOVER_POLL_SECONDS = 2.0, 0.1
# How far back the log is searched for an error; PostgreSQL retries every five seconds.
ERROR_LOG_SECONDS = 30
# A subscription may receive nothing for this long, as after a failover.
SILENT_SECONDS = 60

OWN = f"""
FROM pg_catalog.pg_subscription s JOIN pg_catalog.pg_database d ON d.oid = s.subdbid
WHERE s.subname = '{SUBSCRIPTION}' AND d.datname = pg_catalog.current_database()
"""
STORED_DSN = f"SELECT s.subconninfo AS source {OWN}"
# Double quotes are doubled, because `\connect` strips them from its argument as from a name.
CONNECT = r"""
SELECT '"' || replace(:'source', '"', '""') || '"' AS source \gset
\connect :source
SET search_path = '';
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
POSITION = "SELECT pg_catalog.pg_current_wal_lsn();"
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
# Each sequence is read directly, to get its is_called flag.
SEQUENCES = rf"""
SELECT format('SELECT json_build_array(%L, last_value, is_called) FROM %s', name, name)
{OWN_SEQUENCES} \gexec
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

# The application waits during the count, so only the smallest tables are counted, up to this total.
COUNTED_BYTES = 128 * 2**20
# Works on PostgreSQL 11 and later, with any account.
CATALOG = """
WITH known (class, id, owner, acl) AS (
  SELECT tableoid, oid, nspowner, nspacl FROM pg_namespace WHERE nspname !~ '^pg_'
  UNION ALL SELECT tableoid, oid, relowner, relacl FROM pg_class
    WHERE relnamespace::regnamespace::text !~ '^pg_'
  UNION ALL SELECT tableoid, oid, proowner, proacl FROM pg_proc
  UNION ALL SELECT tableoid, oid, typowner, typacl FROM pg_type WHERE typtype IN ('d', 'e', 'r')
  UNION ALL SELECT tableoid, oid, NULL, NULL FROM pg_constraint WHERE contype <> 'n'
  UNION ALL SELECT tableoid, oid, NULL, NULL FROM pg_trigger WHERE NOT tgisinternal
  UNION ALL SELECT tableoid, oid, NULL, NULL FROM pg_policy
  UNION ALL SELECT tableoid, oid, NULL, NULL FROM pg_event_trigger
  UNION ALL SELECT tableoid, oid, NULL, NULL FROM pg_extension),
objects AS (
  SELECT upper(type) || ' ' || replace(identity, '"', '') AS name, owner, acl
  FROM known, pg_identify_object(class, id, 0)
  WHERE id >= 16384
    AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (class, id, 'e')))
SELECT jsonb_build_object('database', to_jsonb(d), 'owner', pg_get_userbyid(datdba),
  'encoding', pg_encoding_to_char(encoding),
  'objects', ARRAY(SELECT jsonb_build_array(name, pg_get_userbyid(owner)) FROM objects
    UNION ALL SELECT jsonb_build_array('FORCE ROW LEVEL SECURITY ON ' || identity, NULL)
    FROM pg_class, replace(oid::regclass::text, '"', '') AS identity WHERE relforcerowsecurity),
  'rights', ARRAY(SELECT jsonb_build_array(coalesce(rolname, 'PUBLIC'),
      privilege_type || ' ON ' || name)
    FROM objects, aclexplode(acl) LEFT JOIN pg_roles r ON r.oid = grantee WHERE grantee <> owner),
  'settings', ARRAY(SELECT jsonb_build_array(coalesce(rolname, ''), setconfig)
    FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole
    WHERE setdatabase = d.oid OR setdatabase = 0 AND (setrole = datdba OR rolname = {}
      OR setrole IN (SELECT owner FROM objects)) ORDER BY setdatabase),
  'unfollowed', ARRAY(SELECT oid::regclass FROM pg_class
    WHERE relkind = 'm' AND relispopulated OR relkind = 'r' AND relpersistence = 'u'))
FROM pg_database d WHERE datname = current_database();
"""
ROWS_THERE = rf"""
SELECT format('SELECT json_build_array(%L, count(*)) FROM ONLY %s', name, name) FROM (
  SELECT prrelid::regclass AS name,
    sum(pg_relation_size(prrelid)) OVER (ORDER BY pg_relation_size(prrelid), prrelid) AS bytes
  FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid WHERE pubname = {{}}
) AS tables WHERE bytes <= {COUNTED_BYTES} \gexec
"""  # noqa: S608  # a number
# Not count(*): the planner would run the application's index expressions as the superuser.
ROWS_HERE = r"""
SELECT format('COPY %s TO ''/dev/null''', {}::regclass) AS counting \gset
:counting;
\echo :ROW_COUNT
"""
PROVIDERS = {"i": "icu", "b": "builtin"}


@dataclass(frozen=True)
class State:
    """The progress of a subscription; ``errors`` counts those since PostgreSQL started."""

    tables: int
    copied: int
    errors: int
    receives: bool


@dataclass(frozen=True)
class Import:
    """The import of one database; ``leader`` is the primary, which alone connects to the source."""

    cluster: Cluster
    leader: str
    database: str

    def known(self) -> bool:
        """Tell whether the import has begun, that is, whether its subscription exists."""
        return bool(self._here(f"{STORED_DSN};"))

    def check(self, name: str, password: str) -> list[str]:
        """Return what may stop the import of the source's database ``name``; change nothing.

        Raises:
            CitadelleError: with what must first be done on either server.
        """
        dsn_query = f"SELECT {_literal(self._dsn(name, password))} AS source"
        there = partial(self._there, dsn_query=dsn_query)
        self._require_ready(there(OBSTACLES + OBSTACLES_TO_BEGIN.format(self._slot)))
        found = self._findings(there)
        filled = self._here(FILLED.format(_listed(there(TABLES).splitlines())))
        found.blocking += [
            f"{table} (pleine) : videz ici cette table, par TRUNCATE."
            for table in filled.splitlines()
        ]
        if found.blocking:
            head = "L'import n'est pas commencé, car il n'aboutirait pas (docs/migration.md) :"
            raise CitadelleError("\n  ".join((head, *obstacles.abridged(found.blocking))))
        return obstacles.abridged(found.risks)

    def begin(
        self, name: str, password: str, warn: Callable[[Iterable[str]], None] = lambda _: None
    ) -> None:
        """Start copying the database that is called ``name`` on the source server.

        Raises:
            CitadelleError: as `check` does; nothing is begun then.
        """
        warn(self.check(name, password))
        dsn = self._dsn(name, password)
        one = self.cluster.settings.catalog.database(self.database)
        before, former, unreplicated = self._inspect_source(f"SELECT {_literal(dsn)} AS source")
        here = read_inventory(self._here, one.owner)[0]
        warn(comparison.locale_differences(before.options, here.options))
        if unreplicated:
            warn([f"Contenu qui ne sera pas copié : {comparison.listed(unreplicated)}."])
        settings = role_settings.carried(before, former, one.owner, dict(one.settings))
        self._here(role_settings.carry_over_sql(one.owner, one.name, settings))
        # With synchronous_commit, whatever is confirmed to the source is also on the failover
        # candidate. The source never sends a confirmed change again.
        self._here(
            f"{HIDE_FROM_LOGS} SET statement_timeout = '{BEGIN_SECONDS}s';\n"
            f"CREATE SUBSCRIPTION {SUBSCRIPTION} CONNECTION {_literal(dsn)} PUBLICATION {ACCOUNT} "
            f"WITH (synchronous_commit = on, slot_name = '{self._slot}');",
            seconds=BEGIN_SECONDS + 10,
        )

    def _dsn(self, name: str, password: str) -> str:
        s = self.cluster.settings
        return make_conninfo(
            host=s.import_address,
            hostaddr=str(self.cluster.topology.address("import", "pg")),
            port=s.import_port,
            dbname=name,
            user=ACCOUNT,
            password=password,
            connect_timeout=10,
            # Channel binding authenticates the server: an interceptor lacks the password (RFC 5802,
            # 6).
            sslmode="require",
            channel_binding="require",
        )

    def current_obstacles(self) -> list[str]:
        """Return what will stop an import in progress, since either schema may have changed."""
        return obstacles.abridged(self._findings(self._there).blocking)

    def _findings(self, there: RunSql) -> Findings:
        found = obstacles.find(there, self._here)
        absent = self._here(ABSENT.format(_listed(there(SEQUENCE_NAMES).splitlines())))
        found.blocking += [
            f"{name} (absente) : créez ici cette séquence." for name in absent.splitlines()
        ]
        return found

    def _inspect_source(self, dsn_query: str = STORED_DSN) -> tuple[Inventory, str, list[str]]:
        """Return the source's inventory, its application role and its unreplicated relations."""
        role = self.cluster.settings.databases[self.database]
        found, owner, empty = read_inventory(partial(self._there, dsn_query=dsn_query), role)
        roles = {*filter(None, (owner, *found.objects.values()))} - {"postgres"}
        roles |= {role} & found.settings.keys()
        return found, role_settings.application_role(found, roles, role, owner), empty

    def differences(self, *, rows: bool = False) -> list[str]:
        """Return the differences from the source; pass ``rows`` once writes have stopped."""
        one = self.cluster.settings.catalog.database(self.database)
        (before, former, empty), here = (
            self._inspect_source(),
            read_inventory(self._here, one.owner)[0],
        )
        notes = [f"Contenu non copié : {', '.join(empty)}."] if empty else []
        if rows:
            before.rows = count_source_rows(self._there, ACCOUNT)
            here.rows = count_target_rows(self._here, before.rows)
        if uncounted := self._state().tables - len(before.rows):
            why = "trop grandes" if rows else "--finish les compte"
            notes.append(f"Lignes non comptées ({why}) : {quantity(uncounted, 'table')}.")
        ours = (ACCOUNT, "citadelle_audit", DBA, *map(one.group_role, GROUP_PROFILES))
        return [*comparison.differences(before, here, (former, one.owner), ours), *notes]

    def follow(self, report: Callable[[str], None]) -> None:
        """Wait until the copy has caught up with the source; a large database takes hours.

        Raises:
            CitadelleError: when PostgreSQL rejects the replicated changes, or receives none.
        """
        # Adds the tables that were created at the source in the meantime.
        self._here(f"ALTER SUBSCRIPTION {SUBSCRIPTION} REFRESH PUBLICATION;")
        earlier_errors = self._state().errors
        last_heard = time.monotonic()
        position = ""
        while True:
            state = self._state()
            if state.receives:
                last_heard = time.monotonic()
            # One error is tolerated: a previous worker may not have exited, as after a failover.
            if state.errors > earlier_errors + 1:
                raise self._stalled("PostgreSQL refuse ce qui vient")
            if time.monotonic() > last_heard + SILENT_SECONDS:
                raise self._stalled("PostgreSQL ne reçoit plus rien")
            copied = state.copied == state.tables
            if copied:
                position = position or self._position()
                if self._has_confirmed(position):
                    return
            report(f"{state.copied} sur {quantity(state.tables, 'table')}")
            # PostgreSQL does not signal the end of the copy, so this polls.
            time.sleep(CUTOVER_POLL_SECONDS if copied else COPY_POLL_SECONDS)

    def _has_confirmed(self, position: str) -> bool:
        """Tell whether the source knows that everything up to this position has arrived."""
        answer = self._there(CONFIRMED.format(position, self._slot))
        if answer in ("", "lost"):
            raise CitadelleError(
                f"L'ancien serveur n'a plus le WAL de cet import (slot {self._slot}), qui est à "
                f"refaire : « invoke db.import {shlex.quote(self.database)} --abandon », videz "
                "les tables, puis relancez cette commande."
            )
        return answer == "true"

    def _stalled(self, symptom: str) -> CitadelleError:
        """Return the error of a stalled import, with the remedies that the catalogs suggest."""
        lines = [
            f"{symptom} : {self._last_error()}. Il essaie encore, et l'ancien serveur garde son "
            "WAL : corrigez, puis relancez cette commande."
        ]
        with suppress(CitadelleError):  # the source may be what fails
            found = self._findings(self._there)
            lines += obstacles.abridged(found.blocking or found.risks)
        return CitadelleError("\n  ".join(lines))

    def finish(self, report: Callable[[str], None]) -> list[str]:
        """Cut over: take the last writes and the sequences, unsubscribe, return `differences`.

        Raises:
            CitadelleError: when the source still has clients; replication then continues.
        """
        self._require_ready(self._there(OBSTACLES))
        self._require_no_clients()
        self.follow(report)
        self._require_no_clients()
        self._here(SET_SEQUENCES.format(_listed(self._there(SEQUENCES).splitlines())))
        identities = _listed(self._there(FORMER_IDENTITIES).splitlines())
        self._here(RESTORE_IDENTITIES.format(identities))
        found = self.differences(rows=True)
        self.leave()
        return found

    def leave(self) -> None:
        """Drop the subscription; the data already copied stays.

        Raises:
            CitadelleError: when the source's slot cannot be dropped: it would retain WAL forever.
        """
        try:
            self._here(f"DROP SUBSCRIPTION {SUBSCRIPTION};")
        except CitadelleError as error:
            self._here(
                f"ALTER SUBSCRIPTION {SUBSCRIPTION} DISABLE; ALTER SUBSCRIPTION {SUBSCRIPTION} "
                f"SET (slot_name = NONE); DROP SUBSCRIPTION {SUBSCRIPTION};"
            )
            raise CitadelleError(
                f"Terminé ici, mais l'ancien serveur n'a pas pu l'apprendre : {error}\n"
                "Il garde son WAL jusqu'à remplir son disque ; là-bas : "
                f"SELECT pg_drop_replication_slot('{self._slot}');"
            ) from None

    @property
    def _slot(self) -> str:
        """The name of this database's replication slot on the source server.

        A slot name may contain only lowercase letters, digits and underscores.
        """
        name = f"{ACCOUNT}_{self.database}"
        if re.fullmatch(r"[a-z0-9_]{1,63}", name):
            return name
        digest = hashlib.sha256(self.database.encode()).hexdigest()[:8]
        return f"{re.sub(r'[^a-z0-9]', '_', name.lower())[:54]}_{digest}"

    def _state(self) -> State:
        if not (found := self._here(STATE)):
            # Another command has run `--abandon` in the meantime.
            raise CitadelleError(f"« {self.database} » ne suit plus l'autre serveur.")
        return State(*json.loads(found))

    def _position(self) -> str:
        """Return the source's current WAL position, after checking that it is a valid LSN."""
        found = self._there(POSITION)
        if not re.fullmatch(r"[0-9A-F]+/[0-9A-F]+", found):
            raise CitadelleError(f"L'ancien serveur répond autre chose qu'une position : {found}")
        return found

    def _last_error(self) -> str:
        """Return the last replication error in the log, without the row data logged with it."""
        log = self.cluster.topology.container(f"{self.leader}-log")
        lines = engine.logs(log, f"{ERROR_LOG_SECONDS}s").splitlines()
        entries = [json.loads(line) for line in lines if '"logical replication' in line]
        reasons = [entry["message"] for entry in entries if entry["error_severity"] == "ERROR"]
        return reasons[-1] if reasons else f"voir « invoke logs --node {self.leader} »"

    def _require_ready(self, answer: str) -> None:
        """Raise CitadelleError if the source's answer names keys of `REMEDIES`."""
        if words := answer.split():
            known = {word: text.format(slot=self._slot) for word, text in REMEDIES.items()}
            reasons = " ; ".join(known.get(word, word) for word in words)
            raise CitadelleError(f"L'ancien serveur n'est pas prêt : {reasons}.")

    def _require_no_clients(self) -> None:
        if found := self._there(SESSIONS).splitlines():
            raise CitadelleError(
                f"L'ancien serveur a encore des clients dans cette base : {', '.join(found)}. "
                "Arrêtez l'application, puis relancez cette commande ; rien n'a changé."
            )

    def _here(self, text: str, seconds: float = 60) -> str:
        """Run SQL in the database, as the superuser."""
        topology = self.cluster.topology
        return run_sql(topology, self.leader, text, database=self.database, seconds=seconds).strip()

    def _there(self, text: str, dsn_query: str = STORED_DSN) -> str:
        """Run SQL on the source server; ``dsn_query`` selects its connection string."""
        return self._here(f"{HIDE_FROM_LOGS}{dsn_query} \\gset\n{CONNECT}{text}")


def _literal(text: str) -> str:
    return sql.Literal(text).as_string()


def _listed(rows: Iterable[str]) -> str:
    """Return rows of JSON as one SQL literal."""
    return _literal(json.dumps([json.loads(row) for row in rows]))


def read_inventory(run: RunSql, role: str) -> tuple[Inventory, str, list[str]]:
    """Return a database's inventory (no row counts), its owner and its unreplicated relations."""
    output = json.loads(run(CATALOG.format(literal(role))))
    row = output["database"]
    provider = PROVIDERS.get(row.get("datlocprovider"), "libc")
    options = {
        "ENCODING": output["encoding"],
        "LOCALE_PROVIDER": provider,
        f"{provider.upper()}_LOCALE": row.get("datlocale") or row.get("daticulocale") or "",
        "LC_COLLATE": row["datcollate"],
        "LC_CTYPE": row["datctype"],
    }
    found = Inventory(options, dict(output["objects"]), {*map(tuple, output["rights"])})
    for name, setconfig in output["settings"]:
        found.settings.setdefault(name, {}).update(role_settings.parse(setconfig))
    return found, output["owner"], output["unfollowed"]


def count_source_rows(run: RunSql, publication: str) -> dict[str, int]:
    """Return the row counts of the smallest published tables at the source."""
    return dict(map(json.loads, run(ROWS_THERE.format(literal(publication))).splitlines()))


def count_target_rows(run: RunSql, tables: Iterable[str]) -> dict[str, int]:
    """Return the row counts of these tables in the cluster."""
    output = run("".join(ROWS_HERE.format(literal(table)) for table in tables))
    return dict(zip(tables, map(int, output.split()), strict=True))

"""A database that comes from another PostgreSQL: copied, then followed, until it is cut over.

PostgreSQL's own logical replication does the work (manual, 29), by a container that leads there and
nowhere else (config/pod/import.conf.j2). Each row is written with the rights of its table's owner.
What the former server answers is data, never a part of what is run here.
"""

from __future__ import annotations

import hashlib
import json
import re
import time
from collections.abc import Callable, Iterable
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
from citadelle.databases.imports import import_comparison
from citadelle.model.catalog import DBA, SHARED
from citadelle.model.cluster import Cluster

# What docs/exemples/ancien_serveur.sql makes there: an account, and a publication of its name.
THERE = "citadelle"
SUBSCRIPTION = "citadelle_import"
# The password stands in what follows: not in the activity, the statistics or the audit trail.
SILENT = """
SET track_activities = off; SET pg_stat_statements.track = 'none'; SET pgaudit.log = 'none';
SET log_min_duration_statement = -1;
"""
# Transactions that are open there when the copy begins are waited for, in seconds.
BEGIN_SECONDS = 300
# How often the tables are looked at, then the last writes, for which an application waits.
LOOK_SECONDS, SOON_SECONDS = 2.0, 0.1
# PostgreSQL tries again every five seconds.
REFUSAL_SECONDS = 30

OWN = f"""
FROM pg_catalog.pg_subscription s JOIN pg_catalog.pg_database d ON d.oid = s.subdbid
WHERE s.subname = '{SUBSCRIPTION}' AND d.datname = pg_catalog.current_database()
"""
KNOWN = f"SELECT s.subconninfo AS source {OWN}"
# Doubled quotes: `\connect` takes single ones out of its argument, as out of a name.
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
   FROM pg_catalog.pg_stat_subscription_stats e WHERE e.subid = s.oid)) {OWN};
"""  # noqa: S608  # ours
# There, as an account without rights: what would be lost, or would stop the copy in its middle.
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
        WHERE (p.pubname, p.schemaname, p.tablename) = ('{THERE}', n.nspname, c.relname))
      ELSE false END)
UNION ALL SELECT 'objets' WHERE EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata);
"""  # noqa: S608  # ours
REMEDIES = {
    "wal": "wal_level n'y est pas « logical » : ALTER SYSTEM, puis redémarrez-le",
    "tables": "des tables ne suivraient pas : jouez-y docs/exemples/ancien_serveur.sql",
    "objets": "des grands objets ne suivraient pas : reprenez la base par pg_dump",
}
TABLES = f"""
SELECT pg_catalog.to_json(pg_catalog.format('%I.%I', schemaname, tablename))
FROM pg_catalog.pg_publication_tables WHERE pubname = '{THERE}';
"""  # noqa: S608  # ours
# Rows that are here already would be there twice.
MISPLACED = """
SELECT name || CASE WHEN pg_catalog.to_regclass(name) IS NULL THEN ' (absente)' ELSE ' (pleine)' END
FROM pg_catalog.json_array_elements_text({}) AS name
WHERE coalesce(pg_catalog.pg_relation_size(pg_catalog.to_regclass(name)), 1) > 0;
"""
SESSIONS = """
SELECT DISTINCT coalesce(nullif(application_name, ''), usename) FROM pg_catalog.pg_stat_activity
WHERE datname = pg_catalog.current_database() AND usename <> CURRENT_USER;
"""
POSITION = "SELECT pg_catalog.pg_current_wal_lsn();"
CONFIRMED = """
SELECT confirmed_flush_lsn >= '{}' FROM pg_catalog.pg_replication_slots WHERE slot_name = '{}';
"""
# Each says itself whether its value was used.
SEQUENCES = r"""
SELECT pg_catalog.format('SELECT pg_catalog.json_build_array(%L, last_value, is_called) FROM %s',
  one.name, one.name)
FROM (SELECT pg_catalog.format('%I.%I', schemaname, sequencename) AS name
      FROM pg_catalog.pg_sequences) AS one \gexec
"""
SET_SEQUENCES = """
SELECT pg_catalog.setval(
  (one ->> 0)::pg_catalog.regclass, (one ->> 1)::pg_catalog.int8, (one ->> 2)::pg_catalog.bool)
FROM pg_catalog.json_array_elements({}) AS one;
"""


@dataclass(frozen=True)
class Import:
    """One database on its way; ``leader`` is the primary, which alone calls the former server."""

    cluster: Cluster
    leader: str
    database: str

    def known(self) -> bool:
        """Tell whether it was begun."""
        return bool(self._here(f"{KNOWN};"))

    def begin(
        self, name: str, password: str, warn: Callable[[Iterable[str]], None] = lambda _: None
    ) -> None:
        """Start the copy of the database that the former server calls ``name``.

        Raises:
            CitadelleError: with what has to be done there, or here, first; nothing is begun then.
        """
        s = self.cluster.settings
        way = make_conninfo(
            host=s.import_address,
            hostaddr=str(self.cluster.topology.address("import", "pg")),
            port=s.import_port,
            dbname=name,
            user=THERE,
            password=password,
            connect_timeout=10,
            # The password proves the server too: whoever stands between knows none (RFC 5802, 6).
            sslmode="require",
            channel_binding="require",
        )
        source = f"SELECT {_literal(way)} AS source"
        self._nothing_lost(source)
        tables = _listed(self._there(TABLES, source).splitlines())
        if found := self._here(MISPLACED.format(tables)).splitlines():
            raise CitadelleError(
                f"Les tables sont à apporter ici, vides (pg_dump --schema-only) : {found[0]}"
                + (f", et {quantity(len(found) - 1, 'autre')}." if len(found) > 1 else ".")
            )
        one, (before, former, _) = s.catalog.database(self.database), self._source(source)
        here = import_comparison.look(self._here, one.owner)[0]
        warn(comparison.substitutions(before.options, here.options))
        self._here(role_settings.carried(before, former, one.owner, one.name, dict(one.settings)))
        # synchronous_commit: what the former server is told is here is also on the replica that
        # would succeed; it sends nothing twice.
        self._here(
            f"{SILENT} SET statement_timeout = '{BEGIN_SECONDS}s';\n"
            f"CREATE SUBSCRIPTION {SUBSCRIPTION} CONNECTION {_literal(way)} PUBLICATION {THERE} "
            f"WITH (synchronous_commit = on, slot_name = '{self._slot}');",
            seconds=BEGIN_SECONDS + 10,
        )

    def _source(self, way: str = KNOWN) -> tuple[Inventory, str, list[str]]:
        """Return what `import_comparison.look` does there, with the application's role."""
        role = self.cluster.settings.databases[self.database]
        found, owner, empty = import_comparison.look(partial(self._there, way=way), role)
        roles = {*filter(None, (owner, *found.objects.values()))} - {"postgres"}
        roles |= {role} & found.settings.keys()
        return found, role_settings.application(found, roles, role, owner), empty

    def differences(self, *, rows: bool = False) -> list[str]:
        """Return what is otherwise here than there; ``rows`` once nobody writes any more."""
        one = self.cluster.settings.catalog.database(self.database)
        (before, former, empty), here = (
            self._source(),
            import_comparison.look(self._here, one.owner)[0],
        )
        notes = [f"Contenu non copié : {', '.join(empty)}."] if empty else []
        if rows:
            before.rows = import_comparison.rows_there(self._there, THERE)
            here.rows = import_comparison.rows_here(self._here, before.rows)
        if uncounted := self._state()[0] - len(before.rows):
            why = "trop grandes" if rows else "--finish les compte"
            notes.append(f"Lignes non comptées ({why}) : {quantity(uncounted, 'table')}.")
        ours = (THERE, "citadelle_audit", DBA, *map(one.holder, SHARED))
        return [*comparison.differences(before, here, (former, one.owner), ours), *notes]

    def follow(self, tell: Callable[[str], None]) -> None:
        """Wait until all is here that is written there by now; a large database takes hours.

        Raises:
            CitadelleError: when PostgreSQL refuses what comes.
        """
        # Tables that were made there in the meantime.
        self._here(f"ALTER SUBSCRIPTION {SUBSCRIPTION} REFRESH PUBLICATION;")
        _, _, before = self._state()
        last = ""
        while True:
            tables, ready, errors = self._state()
            # The first may be that another worker has not left yet, as after a failover.
            if errors > before + 1:
                raise CitadelleError(
                    f"PostgreSQL refuse ce qui vient : {self._refusal()}. Il essaie encore : "
                    "corrigez, puis relancez cette commande."
                )
            if ready == tables:
                last = last or self._position()
                if self._there(CONFIRMED.format(last, self._slot)) == "t":
                    return
            tell(f"{ready} sur {quantity(tables, 'table')}")
            # PostgreSQL copies by itself and tells nobody when it is done.
            time.sleep(LOOK_SECONDS if ready < tables else SOON_SECONDS)

    def finish(self, tell: Callable[[str], None]) -> list[str]:
        """Take the last writes and the sequences, forget the former server; return `differences`.

        Raises:
            CitadelleError: when somebody still works there; all goes on as before.
        """
        self._nothing_lost()
        self._nobody_there()
        self.follow(tell)
        self._nobody_there()
        self._here(SET_SEQUENCES.format(_listed(self._there(SEQUENCES).splitlines())))
        found = self.differences(rows=True)
        self.leave()
        return found

    def leave(self) -> None:
        """End the subscription; what has come stays.

        Raises:
            CitadelleError: when the former server cannot be told: it would keep its WAL for ever.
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
        """Under what name the former server remembers how far this database is.

        A slot's name has only small letters, digits and « _ ».
        """
        name = f"{THERE}_{self.database}"
        if re.fullmatch(r"[a-z0-9_]{1,63}", name):
            return name
        digest = hashlib.sha256(self.database.encode()).hexdigest()[:8]
        return f"{re.sub(r'[^a-z0-9]', '_', name.lower())[:54]}_{digest}"

    def _state(self) -> tuple[int, int, int]:
        """Return how many tables there are, how many follow, and how often PostgreSQL refused."""
        if not (found := self._here(STATE)):
            # By `--abandon`, from elsewhere.
            raise CitadelleError(f"« {self.database} » ne suit plus l'autre serveur.")
        tables, ready, errors = json.loads(found)
        return tables, ready, errors

    def _position(self) -> str:
        """Return how far the former server has written: a position in its WAL, and nothing else."""
        found = self._there(POSITION)
        if not re.fullmatch(r"[0-9A-F]+/[0-9A-F]+", found):
            raise CitadelleError(f"L'ancien serveur répond autre chose qu'une position : {found}")
        return found

    def _refusal(self) -> str:
        """Return PostgreSQL's last reason, without the rows that its log has beside it."""
        log = self.cluster.topology.container(f"{self.leader}-log")
        lines = engine.logs(log, f"{REFUSAL_SECONDS}s").splitlines()
        entries = [json.loads(line) for line in lines if '"logical replication' in line]
        reasons = [entry["message"] for entry in entries if entry["error_severity"] == "ERROR"]
        return reasons[-1] if reasons else f"voir « invoke logs --node {self.leader} »"

    def _nothing_lost(self, way: str = KNOWN) -> None:
        if found := self._there(OBSTACLES, way).split():
            reasons = " ; ".join(REMEDIES.get(word, word) for word in found)
            raise CitadelleError(f"L'ancien serveur n'est pas prêt : {reasons}.")

    def _nobody_there(self) -> None:
        if found := self._there(SESSIONS).splitlines():
            raise CitadelleError(
                f"L'ancien serveur a encore des clients dans cette base : {', '.join(found)}. "
                "Arrêtez l'application, puis relancez cette commande ; rien n'a changé."
            )

    def _here(self, text: str, seconds: float = 60) -> str:
        """Run SQL in the database, as the superuser."""
        topology = self.cluster.topology
        return run_sql(topology, self.leader, text, database=self.database, seconds=seconds).strip()

    def _there(self, text: str, way: str = KNOWN) -> str:
        """Run SQL on the former server; ``way`` selects its address, which PostgreSQL keeps."""
        return self._here(f"{SILENT}{way} \\gset\n{CONNECT}{text}")


def _literal(text: str) -> str:
    return sql.Literal(text).as_string()


def _listed(rows: Iterable[str]) -> str:
    """Return rows of JSON as one SQL literal."""
    return _literal(json.dumps([json.loads(row) for row in rows]))

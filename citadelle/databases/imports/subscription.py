"""Start an import's subscription, follow it, and cut over to the copy."""

from __future__ import annotations

import hashlib
import json
import re
import shlex
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from functools import partial

from psycopg import sql
from psycopg.conninfo import make_conninfo

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.clients import engine
from citadelle.clients.postgres import run_sql
from citadelle.databases import comparison, declared, role_settings
from citadelle.databases.comparison import EVERYBODY, Inventory
from citadelle.databases.imports import contents, obstacles, settings
from citadelle.databases.imports.inventories import read_inventory
from citadelle.databases.imports.obstacles import Findings, RunSql
from citadelle.databases.imports.statements import (
    ABSENT,
    ACCOUNT,
    CONFIRMED,
    CONNECT,
    FILLED,
    FORMER_IDENTITIES,
    HIDE_FROM_LOGS,
    OBSTACLES,
    OBSTACLES_TO_BEGIN,
    POSITION,
    REMEDIES,
    RESTORE_IDENTITIES,
    SEQUENCE_NAMES,
    SEQUENCES,
    SESSIONS,
    SET_SEQUENCES,
    STATE,
    STORED_DSN,
    TABLES,
)
from citadelle.databases.imports.workers import SUBSCRIPTION
from citadelle.model.catalog import DBA, GROUP_PROFILES
from citadelle.model.catalog.secret_settings import SecretSetting
from citadelle.model.cluster import Cluster

# Declares and applies settings for a database, then for its owner; returns the new declarations.
Declare = Callable[[Cluster, str, Mapping[str, str], Mapping[str, str]], Cluster]

# How long the start of the copy waits for the transactions that are open at the source.
BEGIN_SECONDS = 300
# Reading a catalog takes longer as the schema grows. The queries that poll do not.
CATALOG_SECONDS, POLL_QUERY_SECONDS = 900, 60
# Polling intervals: for the table copy, then for the last writes, while the application waits.
COPY_POLL_SECONDS, CUTOVER_POLL_SECONDS = 2.0, 0.1
# How far back the log is searched for an error; PostgreSQL retries every five seconds.
ERROR_LOG_SECONDS = 30
# A subscription may receive nothing for this long, as after a failover.
SILENT_SECONDS = 60
UNREPLICATED = "docs/migration.md#ce-qui-nest-pas-répliqué"
# The beginning of an error's context names its table. Any value follows a colon.
PLACE = re.compile(r"(?:COPY|processing remote data) [^:\n]*")


@dataclass(frozen=True)
class State:
    """The progress of a subscription; ``errors`` counts those since PostgreSQL started."""

    tables: int
    copied: int
    errors: int
    receives: bool


@dataclass(frozen=True)
class Source:
    """The source database; its server's settings are among those of `EVERYBODY`."""

    inventory: Inventory
    # The role that the application uses.
    role: str
    # The relations whose content is not replicated.
    unreplicated: list[str]
    # The settings that must wait for the last row.
    postponed: set[str]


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
        to_begin = OBSTACLES_TO_BEGIN.format(self._slot) + settings.UNLISTED
        self._require_ready(there(OBSTACLES + to_begin))
        source = self._inspect_source(there)
        # This also refuses now the settings that only the cutover will declare.
        self._missing_settings(source, last=True)
        monetary = self._missing_settings(source).database.get("lc_monetary", "")
        found = self._findings(there, monetary)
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
        self,
        name: str,
        password: str,
        declare: Declare,
        warn: Callable[..., None] = lambda *_: None,
    ) -> None:
        """Start copying the database that is called ``name`` on the source server.

        Raises:
            CitadelleError: as `check` does; nothing is begun then.
        """
        warn(*self.check(name, password))
        dsn = self._dsn(name, password)
        source = self._inspect_source(
            partial(self._there, dsn_query=f"SELECT {_literal(dsn)} AS source")
        )
        here = read_inventory(self._here, self.cluster.settings.databases[self.database])[0]
        warn(*comparison.locale_differences(source.inventory.options, here.options))
        if source.unreplicated:
            names = comparison.listed(source.unreplicated)
            warn(f"Contenu qui ne sera pas répliqué : {names} ({UNREPLICATED}).")
        self._carry(self._missing_settings(source), declare)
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
            # The worker waits long for a source that is busy, so TCP notices one that is gone.
            tcp_user_timeout=30_000,
            # Channel binding authenticates the server: an interceptor lacks the password (RFC 5802,
            # 6).
            sslmode="require",
            channel_binding="require",
        )

    def current_obstacles(self) -> list[str]:
        """Return what will stop an import in progress, since either schema may have changed."""
        return obstacles.abridged(self._findings(self._there).blocking)

    def _findings(self, there: RunSql, monetary: str = "") -> Findings:
        found = obstacles.find(there, self._here, monetary)
        absent = self._here(ABSENT.format(_listed(there(SEQUENCE_NAMES).splitlines())))
        found.blocking += [
            f"{name} (absente) : créez ici cette séquence." for name in absent.splitlines()
        ]
        return found

    def _inspect_source(self, there: RunSql) -> Source:
        role = self.cluster.settings.databases[self.database]
        found, owner, unreplicated = read_inventory(there, role)
        found.settings.pop(ACCOUNT, None)
        roles = {*filter(None, (owner, *found.objects.values()))} - {"postgres"}
        roles |= {role} & found.settings.keys()
        former = role_settings.application_role(found, roles, role, owner)
        server = settings.read_source(there, found)
        # The source has named its custom settings, and some may belong to a library.
        server = settings.usable(server, self._privileged(), found.options["ENCODING"])
        found.settings[EVERYBODY] = server | found.settings_of(EVERYBODY)
        return Source(found, former, unreplicated, settings.postponed(there))

    def carry_settings(self, declare: Declare) -> None:
        """Give the copy the source's settings that it lacks."""
        self._carry(self._missing_settings(self._inspect_source(self._there)), declare)

    def _missing_settings(self, source: Source, *, last: bool = False) -> settings.Carried:
        """Return the settings to carry now; ``last`` says that no row remains to be received.

        Raises:
            CitadelleError: if a setting that changes results cannot have its value here.
        """
        topology = self.cluster.topology
        found = settings.missing(
            source.inventory,
            source.role,
            cluster=self._cluster_settings(),
            privileged=self._privileged(),
            catalog=self.cluster.settings.catalog,
            name=self.database,
        )
        if not last:
            postponed = source.postponed
            now = {name: value for name, value in found.database.items() if name not in postponed}
            found = replace(found, database=now)
        return settings.accepted(found, partial(declared.accepts, topology, self.leader))

    def _carry(self, found: settings.Carried, declare: Declare) -> Import:
        cluster = declare(self.cluster, self.database, found.database, found.role)
        # These come last, because a new declaration resets the accounts' values.
        owner = cluster.settings.databases[self.database]
        self._here(settings.accounts_sql(owner, self.database, found.accounts))
        return replace(self, cluster=cluster)

    def _cluster_settings(self) -> dict[str, str]:
        return settings.read_cluster(partial(run_sql, self.cluster.topology, self.leader))

    def _privileged(self) -> list[str]:
        return self._here(settings.PRIVILEGED).split()

    def differences(self, *, last: bool = False) -> list[str]:
        """Return how the catalog differs from the source's; ``last`` is for the cutover."""
        catalog = self.cluster.settings.catalog
        one = catalog.database(self.database)
        source = self._inspect_source(self._there)
        before, here = source.inventory, read_inventory(self._here, one.owner)[0]
        shared = before.settings[EVERYBODY]
        defaults = {n: value for n, value in self._cluster_settings().items() if n in shared}
        here.settings[EVERYBODY] = defaults | here.settings_of(EVERYBODY)
        # A secret setting is in a file, and not in the catalog.
        owner = catalog.roles_by_name[one.owner]
        for role, pairs in ((EVERYBODY, one.settings), (one.owner, catalog.settings(owner))):
            secret = {n: value.value for n, value in pairs if isinstance(value, SecretSetting)}
            here.settings.setdefault(role, {}).update(secret)
            here.secret.update(secret)
        for name in () if last else source.postponed:
            shared.pop(name, None)
            here.settings[EVERYBODY].pop(name, None)
        ours = (ACCOUNT, "citadelle_audit", DBA, *map(one.group_role, GROUP_PROFILES))
        found = [*comparison.differences(before, here, (source.role, one.owner), ours)]
        if source.unreplicated:
            found.append(f"Contenu non répliqué : {', '.join(source.unreplicated)}.")
        if self._there(settings.UNLISTED):
            found.append(
                "Réglages personnalisés de postgresql.conf (app.site…) non lus : rejouez là-bas "
                f"{obstacles.SCRIPT}, ou déclarez-les."
            )
        return found

    def compare(self, report: Callable[[str], None]) -> None:
        """Compare the tables while the application writes, which leaves little to `finish`.

        Raises:
            CitadelleError: when a table differs by more than the replication's lag.
        """
        tables = contents.Comparison(self._there, self._here, report)
        self._require_equal(tables.while_writing(partial(self.follow, report)))

    def _require_equal(self, unequal: list[str]) -> None:
        if not unequal:
            return
        head = (
            f"« {self.database} » n'a pas le contenu de l'ancien serveur, qui reste la référence, "
            "et le suit toujours. Recopiez ces tables (docs/migration.md#si-une-table-diffère), "
            "puis relancez cette commande :"
        )
        lines = (head, *obstacles.abridged(unequal), *self.current_obstacles())
        raise CitadelleError("\n  ".join(lines))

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
        answer = self._there(CONFIRMED.format(position, self._slot), seconds=POLL_QUERY_SECONDS)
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
        with ignoring(CitadelleError):  # the source may be what fails
            found = self._findings(self._there)
            lines += obstacles.abridged(found.blocking or found.risks)
        return CitadelleError("\n  ".join(lines))

    def finish(self, report: Callable[[str], None], declare: Declare) -> list[str]:
        """Cut over: take the last writes, compare the tables, unsubscribe, return `differences`.

        Raises:
            CitadelleError: when the source still has clients, or when a table differs; replication
                then continues.
        """
        self._require_ready(self._there(OBSTACLES))
        self._require_no_clients()
        self.follow(report)
        unequal = contents.Comparison(self._there, self._here, report).at_rest()
        self._require_no_clients()
        self._require_equal(unequal)
        # A client may have come and gone during the comparison.
        self.follow(report)
        self._here(SET_SEQUENCES.format(_listed(self._there(SEQUENCES).splitlines())))
        identities = _listed(self._there(FORMER_IDENTITIES).splitlines())
        self._here(RESTORE_IDENTITIES.format(identities))
        missing = self._missing_settings(self._inspect_source(self._there), last=True)
        found = self._carry(missing, declare).differences(last=True)
        self.leave()
        return found

    def leave(self) -> None:
        """Drop the subscription; the data already copied stays.

        Raises:
            CitadelleError: when the source's slot cannot be dropped: it would retain WAL forever.
        """
        # PostgreSQL would leave this comment behind.
        self._here(contents.SAVE.format("NULL"))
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
        if not (found := self._here(STATE, seconds=POLL_QUERY_SECONDS)):
            # Another command has run `--abandon` in the meantime.
            raise CitadelleError(f"« {self.database} » ne suit plus l'autre serveur.")
        return State(*json.loads(found))

    def _position(self) -> str:
        """Return the source's current WAL position, after checking that it is a valid LSN."""
        found = self._there(POSITION, seconds=POLL_QUERY_SECONDS)
        if not re.fullmatch(r"[0-9A-F]+/[0-9A-F]+", found):
            raise CitadelleError(f"L'ancien serveur répond autre chose qu'une position : {found}")
        return found

    def _last_error(self) -> str:
        """Return the last replication error in the log, and where it occurred.

        The log may only have the message's format (docker/extension/log.c), which names no table.
        """
        log = self.cluster.topology.container(f"{self.leader}-log")
        lines = engine.logs(log, f"{ERROR_LOG_SECONDS}s").splitlines()
        entries = [json.loads(line) for line in lines if '"logical replication' in line]
        errors = [entry for entry in entries if entry["error_severity"] == "ERROR"]
        if not errors:
            return f"voir « invoke logs --node {self.leader} »"
        message, place = errors[-1]["message"], PLACE.match(errors[-1].get("context", ""))
        return f"{message} ({place[0]})" if place else str(message)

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

    def _here(self, text: str, *, seconds: float = CATALOG_SECONDS) -> str:
        """Run SQL in the database, as the superuser."""
        topology = self.cluster.topology
        return run_sql(topology, self.leader, text, database=self.database, seconds=seconds).strip()

    def _there(
        self, text: str, *, dsn_query: str = STORED_DSN, seconds: float = CATALOG_SECONDS
    ) -> str:
        """Run SQL on the source server; ``dsn_query`` selects its connection string."""
        return self._here(f"{HIDE_FROM_LOGS}{dsn_query} \\gset\n{CONNECT}{text}", seconds=seconds)


def _literal(text: str) -> str:
    return sql.Literal(text).as_string()


def _listed(rows: Iterable[str]) -> str:
    """Return rows of JSON as one SQL literal."""
    return _literal(json.dumps([json.loads(row) for row in rows]))

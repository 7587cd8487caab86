"""Start an import's subscription, follow it, and cut over to the copy."""

from __future__ import annotations

import hashlib
import json
import re
import shlex
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial

from psycopg import sql
from psycopg.conninfo import make_conninfo

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.clients import engine
from citadelle.clients.postgres import run_sql
from citadelle.databases import comparison, role_settings
from citadelle.databases.comparison import Inventory
from citadelle.databases.imports import obstacles
from citadelle.databases.imports.inventories import (
    count_source_rows,
    count_target_rows,
    read_inventory,
)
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
from citadelle.model.cluster import Cluster

# How long the start of the copy waits for the transactions that are open at the source.
BEGIN_SECONDS = 300
# Polling intervals: for the table copy, then for the last writes, while the application waits.
COPY_POLL_SECONDS, CUTOVER_POLL_SECONDS = 2.0, 0.1
# How far back the log is searched for an error; PostgreSQL retries every five seconds.
ERROR_LOG_SECONDS = 30
# A subscription may receive nothing for this long, as after a failover.
SILENT_SECONDS = 60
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
            head = "L'import n'est pas commencé, car il n'aboutirait pas (docs/import.md) :"
            raise CitadelleError("\n  ".join((head, *obstacles.abridged(found.blocking))))
        return obstacles.abridged(found.risks)

    def begin(self, name: str, password: str, warn: Callable[..., None] = lambda *_: None) -> None:
        """Start copying the database that is called ``name`` on the source server.

        Raises:
            CitadelleError: as `check` does; nothing is begun then.
        """
        warn(*self.check(name, password))
        dsn = self._dsn(name, password)
        one = self.cluster.settings.catalog.database(self.database)
        before, former, unreplicated = self._inspect_source(f"SELECT {_literal(dsn)} AS source")
        here = read_inventory(self._here, one.owner)[0]
        warn(*comparison.locale_differences(before.options, here.options))
        if unreplicated:
            warn(f"Contenu qui ne sera pas copié : {comparison.listed(unreplicated)}.")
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
        with ignoring(CitadelleError):  # the source may be what fails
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

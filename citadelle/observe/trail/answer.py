"""Answer a question: its events, then what the answer covers and what it lacks."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterable, Iterator
from functools import cached_property

from citadelle.model.cluster import Cluster
from citadelle.model.network import pools
from citadelle.model.parsing.quoting import suffixed
from citadelle.model.parsing.variables import SECOND_SUFFIX
from citadelle.observe.trail import coverage, events, losses, tables
from citadelle.observe.trail.coverage import NOUNS, READS, Scope
from citadelle.observe.trail.events import Event
from citadelle.observe.trail.gaps import Cause, Gap, format_period, format_time, merge
from citadelle.observe.trail.question import Name, Question
from citadelle.observe.trail.readers import Filter, Readers
from citadelle.observe.trail.record import Log
from citadelle.observe.trail_kinds import CALL, KINDS, LOGIN, REFUSAL

AUDITED = f'"file_name":"{events.SOURCE}"'
OPERATOR_LOGIN = f"application_name={events.OPERATOR}"
# A line of PostgreSQL's log that records such an event holds one of these words.
WORDS = {
    **{kind: [f",{name},"] for name, kind in KINDS.items()},
    REFUSAL: [f'"state_code":"{code}' for code in events.REFUSED],
    LOGIN: [events.AUTHORIZED],
}
# Neither pgAudit, nor JSON, nor a database's encoding changes these characters in a line.
PLAIN = re.compile(r"[!#-Z^-~]+")
LONGEST_WORD = 200


class Answer:
    """The events of a question, in order. Read them all before the gaps and the coverage."""

    def __init__(self, cluster: Cluster, question: Question) -> None:
        self.question = question
        self._cluster = cluster
        self._period = question.period
        self._readers = Readers(cluster, (question.since.timestamp(), question.until.timestamp()))
        self._table: tables.NamedTable | None = None
        self._accounts = _accounts(cluster, question.user)
        # PgBouncer names its entry, such as app_ro.
        entries = pools.entries(cluster.topology)
        self._bases = {question.base, *(e.name for e in entries if e.database == question.base)}

    def events(self) -> Iterator[Event]:
        """Yield the events."""
        question = self.question
        if question.table:
            self._table = self._follow(question.table)
        kinds, table = question.kinds, self._table
        # The login of an operator is read even if it precedes the period.
        first = question.since.isoformat(" ", "milliseconds")[: len("2026-01-02 03:04:05.678")]
        found = self._readers.search(*self._filters(), always=OPERATOR_LOGIN)
        for event in events.parse_events(found):
            if event.entry["timestamp"] < first or not self._is_chosen(event):
                continue
            if event.kind in kinds and (table is None or table.matches(event)):
                yield event

    def _follow(self, name: Name) -> tables.NamedTable:
        """Read the record and the definitions, which give the names to look for."""
        found = self._readers.search([[",DDL,ALTER ", ",DDL,CREATE "], [AUDITED]])
        definitions = [e for e in events.parse_events(found) if tables.NEW_NAME.search(e.text)]
        table = tables.NamedTable(self.question, name, self._postgresql_logs())
        table.learn_names(definitions)
        return table

    def _filters(self) -> tuple[Filter, Filter]:
        """Return the filters of PostgreSQL's logs and of the others, the rarest words first."""
        question = self.question
        common = []
        # The target of a login is not in its line.
        if question.about and question.kind != LOGIN:
            common.append([_plain_part(question.about)])
        if self._accounts:
            quoted = (json.dumps(name, ensure_ascii=False) for name in self._accounts)
            common.append([f'"user":{name}' for name in quoted])
        own = []
        kinds = question.kinds
        if self._table:
            own.append([_common_prefix(self._table.names)])
        if question.kind or self._table:
            own.append([word for kind in kinds for word in WORDS[kind]])
        else:
            own.append([AUDITED, *WORDS[REFUSAL]])
        outcomes = [f'"access":"{name}"' for name, kind in events.OUTCOMES.items() if kind in kinds]
        return [*common, *own], [*common, outcomes] if outcomes else []

    def _is_chosen(self, event: Event) -> bool:
        question, entry = self.question, event.entry
        if question.user and entry.get("user") not in self._accounts:
            return False
        if question.base and entry.get("dbname") not in self._bases:
            return False
        if question.operator:
            account = event.operator.rpartition("@")[0]
            if question.operator not in (event.operator, account):
                return False
        if question.about and question.about != entry.get("remote_host"):
            return question.about in f"{event.target} {event.text}"
        return True

    def _postgresql_logs(self) -> list[Log]:
        return [log for log in self._readers.logs if log.is_postgresql]

    def _audit_classes(self) -> list[str]:
        """Return the classes that the question is about, and that only some tables have."""
        question = self.question
        if question.table or question.kind in tables.CLASSES:
            return [tables.CLASSES[kind] for kind in question.kinds]
        return [READS] if question.about and not question.kind else []

    @cached_property
    def _scopes(self) -> list[Scope]:
        if self._table:
            return list(self._table.scopes.values())
        logs = self._postgresql_logs()
        classes = self._audit_classes()
        return [s for one in classes for s in tables.audited_scopes(self.question, one, logs)]

    @cached_property
    def gaps(self) -> list[Gap]:
        """The parts of the period in which events may be missing."""
        readers, logs = self._readers, self._postgresql_logs()
        wants_entries = not {REFUSAL, LOGIN}.isdisjoint(self.question.kinds)
        found = [*readers.gaps, *losses.of_cluster(logs, readers.unread), *self._audit_gaps()]
        # Patroni's journal has the name of its node, and holds no login.
        entries = [log for log in readers.logs if not re.fullmatch(r"pg\d+", log.node)]
        for log in [*logs, *entries] if wants_entries else logs:
            found += losses.of_log(log, self._cluster.settings.log_days)
        if wants_entries and readers.without_journal:
            found.append(Gap(Cause.NO_JOURNAL, *self._period, readers.without_journal))
        harmless: set[Cause] = set()
        if not wants_entries:
            harmless.update((Cause.TRIMMED, Cause.JOURNAL_FULL))
        if not self._table:  # a table may have been read on the server from which it came
            harmless.add(Cause.NO_CLUSTER)
        return merge((gap for gap in found if gap.cause not in harmless), self._period)

    def _audit_gaps(self) -> Iterator[Gap]:
        """Yield the periods in which what the question is about was not audited."""
        logs = self._postgresql_logs()
        if self.question.operator:  # all that a superuser does is audited
            return
        if self._table:
            yield from self._table.gaps
        elif self.question.kind == CALL:
            yield from (gap for log in logs for gap in coverage.untraced_calls(log))
        elif classes := self._audit_classes():
            scopes = self._scopes
            yield from (gap for scope in scopes for log in logs for gap in scope.follow(log))
            if not scopes and any(log.record for log in logs):
                yield tables.nothing_audited(classes[0])

    def coverage(self) -> str:
        """Return, in French, the period, the nodes and the tables that were searched."""
        since, until = self._period
        logs = self._postgresql_logs()
        classes = self._audit_classes()
        nodes = ", ".join(sorted({log.node for log in logs if log.files})) or "aucun nœud"
        sentences = [f"Cherché {format_period(since, until)}, sur {nodes}."]
        if scopes := self._scopes:
            nouns = " et ".join(NOUNS[one] for one in classes)
            places = " ; ".join(f"{scope.label} (base {scope.database})" for scope in scopes)
            sentences.append(f"Sont cherchées {nouns} de {places}.")
            checked = min((log.checked for log in logs if log.is_monitored), default=until)
            if checked < until:
                sentences.append(f"Leur trace a été vérifiée jusqu'au {format_time(checked)}.")
        elif not self.question.kind and not classes:
            sentences.append("Seules les tables tracées y ont leurs lectures et leurs écritures.")
        elif self.question.kind == KINDS["MISC"]:
            sentences.append("Ces ordres ne sont tracés que pour les superutilisateurs et les DBA.")
        return " ".join(sentences)


def _accounts(cluster: Cluster, user: str) -> list[str]:
    """Return a role with its second account, whose actions count as the role's own."""
    if not user:
        return []
    second = suffixed(user, SECOND_SUFFIX)
    is_declared = any(role.name == second for role in cluster.settings.catalog.roles)
    return [user] if is_declared else [user, second]


def _plain_part(text: str) -> str:
    """Return the longest part of a text that a log line holds as it is."""
    return max(PLAIN.findall(text), key=len, default="")[:LONGEST_WORD]


def _common_prefix(names: Iterable[str]) -> str:
    """Return a word that the lines about any of these names hold."""
    prefix = os.path.commonprefix(list(names))  # noqa: RUF071  # they are no paths
    return _plain_part(prefix)

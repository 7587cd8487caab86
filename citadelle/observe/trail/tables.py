"""Choose the tables that a question is about, and recognise the events that concern them."""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from citadelle.observe.trail import coverage
from citadelle.observe.trail.coverage import NOUNS, READS, WRITES, Scope, Table
from citadelle.observe.trail.events import Event
from citadelle.observe.trail.gaps import Cause, Gap
from citadelle.observe.trail.question import Name, Question, split_name
from citadelle.observe.trail.record import CHECK_SECONDS, Fact, Log
from citadelle.observe.trail_kinds import READ, WRITE

CLASSES = {READ: READS, WRITE: WRITES}
EVERY_TABLE = "toutes les tables"
# Only the definitions that hold these words are parsed.
NEW_NAME = re.compile(r"(?i)\b(RENAME\s+TO|SET\s+SCHEMA|PARTITION\s+OF|ATTACH|INHERITS?)\b")


class NamedTable:
    """The table of `--table`, in each database that has one, with its partitions and its parents.

    It is every table that had this name during the period, or else the one that has it today.
    """

    def __init__(self, question: Question, name: Name, logs: Sequence[Log]) -> None:
        # The log has the bytes of a database's encoding, which are read as UTF-8.
        in_latin = (word.encode("cp1252", "replace").decode(errors="replace") for word in name)
        self._spellings = {name, Name(*in_latin)}
        classes = [CLASSES[kind] for kind in question.kinds]
        oids = _oids(logs, question, self._is_named) or self._present_oids(logs, question)
        self.scopes = {base: Scope(base, str(name), classes, oids[base]) for base in sorted(oids)}
        self.gaps = [gap for one in self.scopes.values() for log in logs for gap in one.follow(log)]
        if not oids and any(log.record for log in logs):
            subject = f"{name} (base {question.base})" if question.base else str(name)
            self.gaps.append(Gap(Cause.UNKNOWN, -math.inf, math.inf, subject=subject))
        # The statements that gave the table or a partition a name, by database and name.
        self._brief_names: dict[tuple[str, str], list[Event]] = defaultdict(list)

    def _is_named(self, fact: Fact) -> bool:
        return fact[0] == "table" and fact[3:5] in self._spellings

    def _present_oids(self, logs: Sequence[Log], question: Question) -> dict[str, set[str]]:
        found = defaultdict(set)
        newest = max(logs, key=lambda log: log.checked, default=None)
        if newest is not None:
            for base in _databases([newest], question):
                for fact in newest.states(base, self._is_named)[-1].facts:
                    found[base].add(fact[2])
        return found

    def learn_names(self, definitions: Iterable[Event]) -> None:
        """Add the names that the table or a partition may have had only between two checks."""
        for event in definitions:
            base = event.entry.get("dbname", "")
            if base not in self.scopes:
                continue
            # Importing the parser takes as long as a whole search.
            from citadelle.observe.trail.definitions import new_names  # noqa: PLC0415

            for table, new in new_names(event.text):
                if self._had_name(event, table) and not self._is_recorded(event, new, table):
                    self._brief_names[base, new].append(event)

    def _had_name(self, event: Event, name: Name) -> bool:
        """Tell whether a name, whose schema may be empty, gave the table's rows at that time."""
        base = event.entry.get("dbname", "")
        moment = event.moment.timestamp()
        periods = []
        for definition in self._brief_names.get((base, name.name), ()):
            start = definition.moment.timestamp()
            # No check sees the name as long as that session's transaction lasts.
            is_its_session = definition.entry.get("session_id") == event.entry.get("session_id")
            periods.append((start, math.inf if is_its_session else start + CHECK_SECONDS))
        for schema, recorded in self.scopes[base].names.get((event.node, name.name), {}).items():
            if name.schema in ("", schema):
                periods += recorded
        return any(start <= moment <= end for start, end in periods)

    def _is_recorded(self, event: Event, new: str, table: Name) -> bool:
        """Tell whether the next check has found a new name. A table that moves keeps its name."""
        return new != table.name and self._had_name(event, Name("", new))

    @property
    def names(self) -> set[str]:
        """Every name, without its schema, under which an event may concern the table."""
        recorded = {name for scope in self.scopes.values() for _, name in scope.names}
        brief = {name for _, name in self._brief_names}
        return {name for _, name in self._spellings} | recorded | brief

    def matches(self, event: Event) -> bool:
        """Tell whether a read or a write concerns the table."""
        name = split_name(event.object_name)
        if name in self._spellings:
            return True
        if name is None or event.entry.get("dbname") not in self.scopes:
            return False
        return self._had_name(event, name)


def audited_scopes(question: Question, audit_class: str, logs: Sequence[Log]) -> list[Scope]:
    """Return what was audited at any time of the period, and the table that `--about` names."""
    period = question.period
    is_server = partial(_is_kind, "server")
    servers = (fact for log in logs for fact in coverage.facts_during(log, "", period, is_server))
    if any(audit_class in classes for *_, classes in servers):
        return [Scope(base, EVERY_TABLE, [audit_class]) for base in _databases(logs, question)]

    def is_wanted(fact: Fact) -> bool:
        if fact[0] != "table":
            return False
        table = Table(*fact[2:])
        is_asked = question.about in (table.relname, f"{table.schema}.{table.relname}")
        return is_asked or audit_class in table.classes

    scopes = []
    for base, tables in sorted(_tables(logs, question, is_wanted).items()):
        labels = ", ".join(sorted({*coverage.topmost(tables)}))
        scopes.append(Scope(base, labels, [audit_class], {table.oid for table in tables}))
    return scopes


def nothing_audited(audit_class: str) -> Gap:
    """Return the gap of a question about reads or writes, none of which were audited."""
    return Gap(Cause.UNTRACED, -math.inf, math.inf, subject=f"{NOUNS[audit_class]} des tables")


def _is_kind(kind: str, fact: Fact) -> bool:
    return fact[0] == kind


def _databases(logs: Sequence[Log], question: Question) -> list[str]:
    """Return those of the question's databases whose tables were recorded at any time."""
    found = {database for log in logs for _, database in log.facts("traced")}
    return sorted(name for name in found if question.base in ("", name))


def _tables(
    logs: Sequence[Log], question: Question, is_wanted: Callable[[Fact], bool]
) -> dict[str, list[Table]]:
    """Return, by database, the wanted tables of the question's period."""
    found = defaultdict(list)
    for database in _databases(logs, question):
        for log in logs:
            for fact in coverage.facts_during(log, database, question.period, is_wanted):
                found[database].append(Table(*fact[2:]))
    return found


def _oids(
    logs: Sequence[Log], question: Question, is_wanted: Callable[[Fact], bool]
) -> dict[str, set[str]]:
    by_database = _tables(logs, question, is_wanted)
    return {base: {table.oid for table in tables} for base, tables in by_database.items()}

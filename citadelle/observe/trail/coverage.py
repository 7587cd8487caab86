"""Find when some tables were audited on each node, and under which names they could be read."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

from citadelle.observe.trail.gaps import Cause, Gap, Period
from citadelle.observe.trail.question import Name
from citadelle.observe.trail.record import CHECK_SECONDS, Fact, Log, State

# These are pgAudit's classes, as the record names them.
READS, WRITES, CALLS = "read", "write", "function"
NOUNS = {READS: "les lectures", WRITES: "les écritures"}
# These facts say whether a database is audited at all, and whether the monitor could read it.
SETTINGS = frozenset({"server", "unread", "traced", "untraced", "trigger"})

# A cause, and its subject.
Problem = tuple[Cause, str]


class Table(NamedTuple):
    """The values of a `table` fact. ``version`` changes if its audit is revoked and granted."""

    oid: str
    schema: str
    relname: str
    parents: str
    classes: str
    version: str

    @property
    def name(self) -> Name:
        """The table's name at that time."""
        return Name(self.schema, self.relname)


class Verdict(NamedTuple):
    """What a state lacks, and the version of the audit of each table that has one.

    ``renewal`` is the version of what `invoke up` granted anew, in a single transaction.
    """

    state: State
    problems: Collection[Problem]
    versions: Mapping[str, str]
    renewal: str = ""


@dataclass(frozen=True)
class Scope:
    """Some tables of a database, by OID, so that they are followed when they are renamed.

    ``label`` names them all, and ``classes`` are those that must be audited.
    """

    database: str
    label: str
    classes: Collection[str]
    oids: Collection[str] = ()
    # The periods in which a name gave their rows, by node and name, then by schema.
    names: dict[tuple[str, str], dict[str, list[Period]]] = field(default_factory=dict)

    def follow(self, log: Log) -> list[Gap]:
        """Add a node's names, and return when it did not audit these tables."""
        ever = [Table(*fact[2:]) for fact in log.facts("table") if fact[1] == self.database]
        related = family(self.oids, ever)

        def is_wanted(fact: Fact) -> bool:
            return fact[0] in SETTINGS or (fact[0] == "table" and fact[2] in related)

        states = read_states(log, self.database, is_wanted)
        verdicts = []
        for number, state in enumerate(states):
            tables = [Table(*values) for values in state.values("table")]
            members = family(self.oids, tables)
            tables = [table for table in tables if table.oid in members]
            verdicts.append(self._judge(state, tables))
            # A name may have been in use since the previous check, and until the next one.
            start = states[number - 1].last if number else -math.inf
            end = states[number + 1].first if number + 1 < len(states) else math.inf
            for table in tables:
                schemas = self.names.setdefault((log.node, table.relname), {})
                _extend(schemas.setdefault(table.schema, []), start, end)
        return [*unproven(log, verdicts, self._in_database(self.label))]

    def _in_database(self, label: str) -> str:
        return f"{label} (base {self.database})"

    def _judge(self, state: State, tables: Sequence[Table]) -> Verdict:
        by_grant = [one for one in self.classes if one not in state.server.classes]
        problems = []
        for one in self.classes:
            if state.values("untraced") or (one in by_grant and not self.oids):
                lacking = [self.label]
            elif one in by_grant:
                lacking = topmost([table for table in tables if one not in table.classes])
            else:
                lacking = []
            for label in lacking:
                problems.append((Cause.UNTRACED, f"{NOUNS[one]} de {self._in_database(label)}"))
        if not by_grant:
            # pgaudit.log changes only when PostgreSQL starts.
            started = state.server.started
            return Verdict(state, problems, {"": started}, started)
        triggers = state.values("trigger")
        versions = {table.oid: table.version for table in tables}
        return Verdict(state, problems, versions, triggers[0][0] if triggers else "")


def _extend(periods: list[Period], start: float, end: float) -> None:
    if periods and start <= periods[-1][1]:
        periods[-1] = (periods[-1][0], end)
    else:
        periods.append((start, end))


def topmost(tables: Sequence[Table]) -> list[str]:
    """Return the names of the tables, except the partitions of those among them."""
    oids = {table.oid for table in tables}
    return [str(table.name) for table in tables if oids.isdisjoint(table.parents.split())]


def family(oids: Collection[str], tables: Iterable[Table]) -> set[str]:
    """Return some tables with their partitions, and with the parents that give their rows."""
    parents = defaultdict(set)
    children = defaultdict(set)
    for table in tables:
        for parent in table.parents.split():
            parents[table.oid].add(parent)
            children[parent].add(table.oid)
    descendants = _reachable(oids, children)
    return _reachable(oids, parents) | descendants


def _reachable(oids: Collection[str], links: Mapping[str, set[str]]) -> set[str]:
    found: set[str] = set()
    new = set(oids)
    while new:
        found |= new
        new = {other for oid in new for other in links.get(oid, ())} - found
    return found


def read_states(log: Log, database: str, is_wanted: Callable[[Fact], bool]) -> list[State]:
    """Return a database's states, without those in which the monitor could not read it."""
    found = log.states(database, lambda fact: fact[0] == "unread" or is_wanted(fact))
    return [state for state in found if not state.values("unread")]


def facts_during(
    log: Log, database: str, period: Period, is_wanted: Callable[[Fact], bool]
) -> set[Fact]:
    """Return the wanted facts that a check found during a period, or just around it."""
    since, until = period
    states = read_states(log, database, is_wanted)
    found: set[Fact] = set()
    for number, state in enumerate(states):
        start = states[number - 1].last if number else state.first
        end = states[number + 1].first if number + 1 < len(states) else log.now
        is_checked = state.first < until and since <= state.last
        start = max(start, since)
        end = min(end, until)
        if is_checked or (start < end and log.running(start, end)):
            found |= state.facts
    return found


def unproven(log: Log, verdicts: Sequence[Verdict], subject: str) -> Iterator[Gap]:
    """Yield the periods of a node that have a problem, or that no check vouches for."""
    if log.recorded_since is None:  # losses.py reports this
        return

    def gaps(problems: Collection[Problem], start: float, end: float) -> Iterator[Gap]:
        for period in log.running(start, end, silence=CHECK_SECONDS):
            yield from (Gap(cause, *period, (log.node,), about) for cause, about in problems)

    unchecked = [(Cause.UNCHECKED, "")]
    if not verdicts:
        yield from gaps(unchecked, log.recorded_since, math.inf)
        return
    first, last = verdicts[0], verdicts[-1]
    for verdict, start, end in (
        (first, log.recorded_since, first.state.first),
        (last, last.state.last, math.inf),
    ):
        yield from gaps(unchecked if log.has_run_long(start, end) else verdict.problems, start, end)
    for state, problems, _, _ in verdicts:
        for cause, about in problems:
            yield Gap(cause, state.first, state.last, (log.node,), about)
    for before, after in pairwise(verdicts):
        start, end = before.state.last, after.state.first
        if before.problems or after.problems:
            yield from gaps([*before.problems, *after.problems], start, end)
        elif before.versions != after.versions and log.has_run_long(start, end):
            yield from gaps(unchecked, start, end)
        elif _was_revoked(before, after):
            yield from gaps([(Cause.REVOKED, subject)], start, end)


def _was_revoked(before: Verdict, after: Verdict) -> bool:
    return any(
        version not in (before.versions[oid], after.renewal)
        for oid, version in after.versions.items()
        if oid in before.versions
    )


def untraced_calls(log: Log) -> Iterator[Gap]:
    """Yield the periods in which a node did not audit the calls of functions."""
    verdicts = [
        Verdict(state, [] if CALLS in state.server.classes else [(Cause.UNTRACED_CALLS, "")], {})
        for state in read_states(log, "", lambda fact: fact[0] == "server")
    ]
    return unproven(log, verdicts, "")

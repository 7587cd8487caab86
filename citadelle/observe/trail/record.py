"""Describe a directory of logs, and replay the record of its monitor.

docker/log/search.py gives the description, and docker/monitor/trail_record.py writes the record.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

from citadelle.observe.trail.gaps import Period

# A fact is its kind, its database or "" if it is about the node, then its values.
Fact = tuple[str, ...]
# A monitor that has made no check for this long, while PostgreSQL ran, was not working.
CHECK_SECONDS = 300


class File(NamedTuple):
    """A log file, or a marker of deleted ones. ``last`` is known only within the period."""

    name: str
    opened: float
    state: str
    last: float | None = None
    is_stopped: bool = False


class Server(NamedTuple):
    """The values of a `server` fact: the time of initdb, that of this start, and pgaudit.log."""

    created: str
    started: str
    classes: str


@dataclass
class State:
    """The facts that every check found, from the ``first`` to the ``last``."""

    facts: frozenset[Fact]
    first: float
    last: float

    def values(self, kind: str) -> list[Fact]:
        """Return the values of the facts of one kind."""
        return [fact[2:] for fact in self.facts if fact[0] == kind]

    @property
    def server(self) -> Server:
        """The PostgreSQL that ran; its values are empty before it first answered."""
        found = self.values("server")
        return Server(*found[0]) if found else Server("", "", "")


class Change(NamedTuple):
    """A line of the record, with its facts by database; ``is_whole`` if it begins a file."""

    previous: float
    time: float
    is_whole: bool
    added: dict[str, list[Fact]]
    removed: dict[str, list[Fact]]


@dataclass(frozen=True)
class Log:
    """The log of a PostgreSQL or of another container, when its machine's clock showed ``now``."""

    node: str
    is_postgresql: bool
    files: list[File]
    is_full: bool
    now: float
    recorded_since: float | None
    checked: float
    record: list[list[dict[str, Any]]]

    @classmethod
    def parse(cls, described: dict[str, Any]) -> Log:
        """Read one directory's description."""
        files = [File(**file) for file in described.pop("files")]
        return cls(files=files, **described)

    @cached_property
    def changes(self) -> list[Change]:
        """The lines of the record, from the month in which the period begins."""
        return [
            Change(
                line["previous"],
                line["time"],
                number == 0,
                _by_database(line["added"]),
                _by_database(line["removed"]),
            )
            for file in self.record
            for number, line in enumerate(file)
        ]

    def facts(self, kind: str) -> set[Fact]:
        """Return the facts of one kind that were true at any time."""
        lists = (facts for change in self.changes for facts in change.added.values())
        return {fact for facts in lists for fact in facts if fact[0] == kind}

    def states(self, database: str, is_wanted: Callable[[Fact], bool]) -> list[State]:
        """Return the successive states of the wanted facts of a database, and of the node."""
        found: list[State] = []
        facts: frozenset[Fact] = frozenset()
        for change in self.changes:
            added, removed = (
                {fact for key in {"", database} for fact in side.get(key, ()) if is_wanted(fact)}
                for side in (change.added, change.removed)
            )
            facts = frozenset(added) if change.is_whole else (facts - removed) | added
            if found and found[-1].facts == facts:
                found[-1].last = change.time
                continue
            if found:
                found[-1].last = max(found[-1].last, change.previous)
            found.append(State(facts, change.time, change.time))
        if found:
            found[-1].last = max(found[-1].last, self.checked)
        return found

    def spans(self) -> Iterator[tuple[File, float]]:
        """Yield each file, with the time when the next one was opened, or else with ``now``."""
        ends = [*(file.opened for file in self.files[1:]), self.now]
        return zip(self.files, ends, strict=False)

    def running(self, start: float, end: float, silence: float = 0) -> list[Period]:
        """Return when PostgreSQL may have run in a period. It opens a file each time it starts.

        Unless it logged its stop, it is taken to have run for ``silence`` after a file's last line.
        """
        found = []
        for file, next_opened in self.spans():
            if file.last and file.is_stopped:
                last = file.last
            elif file.last and file.state == "whole":
                last = min(next_opened, file.last + silence)
            else:
                last = next_opened
            if file.opened < end and start < last:
                found.append((max(file.opened, start), min(last, end)))
        return found

    def has_run_long(self, start: float, end: float) -> bool:
        """Tell whether PostgreSQL ran for longer than a working monitor leaves it unchecked."""
        return sum(last - first for first, last in self.running(start, end)) > CHECK_SECONDS

    @property
    def is_monitored(self) -> bool:
        """Whether the monitor is still checking this node."""
        return self.now - self.checked < CHECK_SECONDS

    @property
    def lifetime(self) -> Period | None:
        """The period from the first file or check to the last, unless there is none."""
        times = []
        if self.files:
            newest = self.files[-1]
            times += [self.files[0].opened, newest.last or newest.opened]
        if self.recorded_since is not None:
            times += [self.recorded_since, max(self.checked, self.recorded_since)]
        return (min(times), max(times)) if times else None


def _by_database(facts: list[list[str]]) -> dict[str, list[Fact]]:
    found = defaultdict(list)
    for fact in facts:
        found[fact[1]].append(tuple(fact))
    return found

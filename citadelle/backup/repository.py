"""Read the state of the backup repository, and work out which periods PITR can reach."""

from __future__ import annotations

import time
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

from citadelle.backup import timelines
from citadelle.base.errors import CitadelleError
from citadelle.clients import pgbackrest, postgres
from citadelle.clients.repository_records import State
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology
from citadelle.shared.repository_layout import STANZA
from citadelle.shared.repository_records import (
    ArchiveRow,
    BackupRow,
    CopyStatus,
    DrillRow,
    Gap,
    MissingRow,
)

# This returns the primary's time, then that of its last archiving failure. Only the repository
# knows the last success, because PostgreSQL counts dropped WAL as archived.
ARCHIVER = """
SET statement_timeout = '2s';
SELECT concat_ws(' ', extract(epoch FROM clock_timestamp()), extract(epoch FROM last_failed_time))
FROM pg_stat_archiver;
"""


@dataclass(frozen=True)
class Backup:
    """One backup; ``first`` and ``last`` are the WAL segments that make it consistent."""

    label: str
    kind: str
    start: datetime
    stop: datetime
    size: int
    stored: int
    first: int
    last: int
    error: bool
    # This is PostgreSQL's major version.
    version: str = ""
    # This says, in French, why the backup cannot be restored.
    damage: str = ""
    # An abandoned backup is on a timeline outside the cluster's history.
    abandoned: bool = False
    stanza: str = STANZA
    # The last backup of each period has the date of the last commit that a replay from it reaches.
    reaches: datetime | None = None


@dataclass(frozen=True)
class Span:
    """A period in which every point in time can be restored."""

    start: datetime
    end: datetime
    # Its last segment arrived then. During a bulk load, a commit between the two may be unknown.
    arrived: datetime
    # It ends at a change of major version, which no replay crosses; no WAL is missing there.
    ends_at_upgrade: bool


@dataclass(frozen=True)
class Drill:
    """The result of the last restore drill, with its ``problems`` in French.

    ``seconds`` is the time until the restored data could be served, if it was recorded.
    """

    date: datetime
    problems: tuple[str, ...]
    seconds: float | None = None


@dataclass(frozen=True)
class Clock:
    """A node's clock, which is at least this many seconds ahead of ours, or behind if negative."""

    node: str = ""
    ahead: float = 0

    def now(self) -> datetime:
        """Return the time that it shows."""
        return datetime.now(UTC) + timedelta(seconds=self.ahead)


@dataclass(frozen=True)
class Repository:
    """The state of the repository: its backups, oldest first, and the gaps in its WAL archive."""

    backups: tuple[Backup, ...]
    gaps: tuple[Gap, ...]
    # The last WAL segment arrived at this time.
    archived: datetime | None
    # The primary has been failing to archive for this many seconds.
    failing: int | None = None
    # These are the repository's creation time and its last restore drill.
    since: datetime | None = None
    drill: Drill | None = None
    # These are the last `pgbackrest verify`'s time and its findings other than damaged backups.
    verified: datetime | None = None
    damaged_wal: tuple[str, ...] = ()
    unexplained: bool = False
    # docker/backup/mirror.py reports this state for each copy.
    copies: dict[str, CopyStatus] = field(default_factory=dict)
    branches: timelines.Timelines | None = None
    # This maps a node to a file in which a backup has read a damaged page.
    damaged_nodes: dict[str, str] = field(default_factory=dict)
    # These tell why the last backup failed, and whether the repository's disk is full.
    failure: str = ""
    full: bool = False
    # These are the stanza of the current key, then those that no key opens, those whose rotation
    # is unfinished, and those that the retention has removed (docker/backup/repository/stanzas.py).
    stanza: str = STANZA
    locked: tuple[str, ...] = ()
    rotating: tuple[str, ...] = ()
    expired: tuple[str, ...] = ()
    # docker/backup/archives/collector.py reports the monthly and yearly archives.
    archives: tuple[ArchiveRow, ...] = ()
    missing_archives: tuple[MissingRow, ...] = ()
    # These history files of timelines cannot be read.
    damaged_histories: tuple[str, ...] = ()
    # The primary's clock dates the backups and the commits, and the repository's all the rest.
    clock: Clock = Clock()
    primary_clock: Clock = Clock()
    # This primary did not answer, so its clock and `failing` are unknown.
    silent_primary: str | None = None

    def has_damaged_files(self) -> bool:
        """Tell whether a backup, a WAL segment or a history file is known to be damaged."""
        damaged_backups = [one for one in self.backups if one.damage]
        return bool(self.damaged_wal or self.damaged_histories or damaged_backups)

    @property
    def usable(self) -> list[Backup]:
        """The backups from which a restore can start."""
        return [one for one in self.backups if not (one.damage or one.abandoned)]

    def spans(self) -> list[Span]:
        """Return the restorable periods, oldest first, merging those that overlap."""
        found: list[Span] = []
        for span in sorted(map(self._span, self._chains()), key=lambda one: one.start):
            if found and span.start <= found[-1].end:
                last = found[-1]
                longer = span if span.end >= last.end else last
                arrived = max(last.arrived, span.arrived)
                found[-1] = Span(last.start, longer.end, arrived, longer.ends_at_upgrade)
            else:
                found.append(span)
        return found

    def _chains(self) -> list[list[Backup]]:
        """Group the usable backups that unbroken WAL joins, whatever their dates."""
        chains: list[list[Backup]] = []
        for backup in self.usable:
            gap = self._gap_after(chains[-1][-1]) if chains else None
            if chains and (gap is None or backup.last <= gap["last"]):
                chains[-1].append(backup)
            else:
                chains.append([backup])
        return chains

    def _gap_after(self, backup: Backup) -> Gap | None:
        """Return the gap at which a replay from a backup stops, if any."""
        return next((gap for gap in self.gaps if gap["next"] > backup.last + 1), None)

    def _span(self, chain: list[Backup]) -> Span:
        start, last = min(backup.stop for backup in chain), chain[-1]
        gap = self._gap_after(last)
        arrived = _moment(gap["since"]) if gap else self.archived or last.stop
        end = last.reaches or max(arrived, last.stop)
        ends_at_upgrade = gap is not None and gap["segment"] is None
        return Span(start, max(start, end), arrived, ends_at_upgrade)


def _moment(seconds: float) -> datetime:
    return datetime.fromtimestamp(seconds, UTC)


def _optional_moment(seconds: float | None) -> datetime | None:
    return _moment(seconds) if seconds else None


def observe(
    topology: Topology, leader: str | None = None, seconds: float = pgbackrest.PROBE_SECONDS
) -> Repository | None:
    """Return the repository's state, or None if there is no repository or it does not answer."""
    if not topology.backup:
        return None
    asked_at = time.time()
    try:
        state = pgbackrest.state(topology, seconds)
    except CitadelleError:
        return None
    clock = _clock(topology.backup[0], state["clock"], asked_at)
    archiver = _archiver(topology, leader) if leader else (Clock(), None)
    if archiver is None:
        return replace(read(state, None, clock), silent_primary=leader)
    primary_clock, failed_at = archiver
    if failed_at is not None:
        failed_at += clock.ahead - primary_clock.ahead
    return replace(read(state, failed_at, clock), primary_clock=primary_clock)


def _clock(node: str, shown: float, asked_at: float) -> Clock:
    """Return the clock that has just shown this time, which it read after ``asked_at``."""
    answered_at = time.time()
    if shown > answered_at:
        return Clock(node, shown - answered_at)
    return Clock(node, min(shown - asked_at, 0))


def read(state: State, failed_at: float | None = None, clock: Clock | None = None) -> Repository:
    """Parse the output of `keeper.py state`. ``failed_at`` is the last archiving failure."""
    clock = clock or Clock()
    backups = tuple(_backup(row) for row in state["backups"])
    archived = _optional_moment(state["archived"])
    late = None
    if failed_at is not None and archived is not None and failed_at > archived.timestamp():
        late = int((clock.now() - archived).total_seconds())
    since = _optional_moment(state["since"])
    last = state["drill"]
    return Repository(
        backups,
        tuple(state["gaps"]),
        archived,
        late,
        since,
        _drill(last) if last else None,
        verified=_optional_moment(state["verified"]),
        damaged_wal=tuple(state["damaged_wal"]),
        unexplained=state["unexplained"],
        copies=state["copies"],
        branches=timelines.read(state),
        damaged_nodes=state["damaged_nodes"],
        failure=state.get("failure", ""),
        full=state.get("full", False),
        stanza=state["stanza"],
        locked=tuple(state["locked"]),
        rotating=tuple(state["rotating"]),
        expired=tuple(state["expired"]),
        archives=tuple(state.get("archives", ())),
        missing_archives=tuple(state.get("missing_archives", ())),
        damaged_histories=tuple(state["damaged_histories"]),
        clock=clock,
    )


def _backup(row: BackupRow) -> Backup:
    return Backup(
        label=row["label"],
        kind=row["type"],
        start=_moment(row["start"]),
        stop=_moment(row["stop"]),
        size=row["size"],
        stored=row["stored"],
        first=row["first"],
        last=row["last"],
        error=row["error"],
        version=row["version"],
        damage=row["damage"],
        abandoned=row["abandoned"],
        stanza=row["stanza"],
        reaches=_optional_moment(row["reaches"]),
    )


def _drill(last: DrillRow) -> Drill:
    return Drill(_moment(last["date"]), tuple(last["problems"]), last.get("seconds") or None)


def as_json(repository: Repository | None) -> dict[str, Any] | None:
    """Return the backup section of `invoke status --json`."""
    if repository is None:
        return None
    stops = [backup.stop.isoformat() for backup in repository.backups]
    return {
        "last": stops[-1] if stops else None,
        "last_archived": repository.archived.isoformat() if repository.archived else None,
        "archiving_fails_for": repository.failing,
        "last_drill": repository.drill.date.isoformat() if repository.drill else None,
        "last_verify": repository.verified.isoformat() if repository.verified else None,
        "damaged": [
            *(one.label for one in repository.backups if one.damage),
            *repository.damaged_wal,
            *repository.damaged_histories,
        ],
        "stray_timelines": [*repository.branches.strays] if repository.branches else [],
        "stanza": repository.stanza,
        "restorable": [
            {"from": span.start.isoformat(), "to": span.end.isoformat()}
            for span in repository.spans()
        ],
    }


def _archiver(topology: Topology, leader: str) -> tuple[Clock, float | None] | None:
    """Return the primary's clock and when it last failed to archive; None if it does not answer."""
    asked_at = time.time()
    try:
        shown, *failures = postgres.run_sql(topology, leader, ARCHIVER, seconds=6).split()
    except CitadelleError:
        return None
    return _clock(leader, float(shown), asked_at), float(failures[0]) if failures else None


def refuse_unreachable(repository: Repository, to: datetime, settings: Settings) -> None:
    """Raise CitadelleError, with the nearest restorable times, if PITR cannot reach ``to``."""
    spans = repository.spans()
    if any(span.start <= to <= span.end for span in spans):
        return
    edges = [edge for span in spans for edge in (span.start, span.end)]
    near = [
        f"au plus près {word}, le {format_time(found, settings)}"
        for word, found in (
            ("avant", max((edge for edge in edges if edge < to), default=None)),
            ("après", min((edge for edge in edges if edge > to), default=None)),
        )
        if found
    ]
    nearest = " ; ".join(near) or "il n'y a encore aucune sauvegarde (« invoke backup »)"
    raise CitadelleError(f"Le {format_time(to, settings)} n'est pas restaurable : {nearest}.")


def format_time(moment: datetime, settings: Settings) -> str:
    """Format a time for the operator, in the time zone of .env."""
    return f"{moment.astimezone(ZoneInfo(settings.time_zone)):%d/%m/%Y %H:%M:%S}"

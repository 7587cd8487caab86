"""Read the state of the backup repository, and work out which periods PITR can reach."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any
from zoneinfo import ZoneInfo

from citadelle.backup import timelines
from citadelle.base.errors import CitadelleError
from citadelle.clients import pgbackrest, postgres
from citadelle.model.parsing.backup_keys import FIRST
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology

# This returns the time of the primary's last archiving failure. Only the repository knows the last
# success, because PostgreSQL counts dropped WAL as archived.
FAILED = """
SET statement_timeout = '2s';
SELECT extract(epoch FROM last_failed_time) FROM pg_stat_archiver
WHERE last_failed_time IS NOT NULL;
"""
FIELDS = ("size", "stored", "first", "last", "error", "version", "damage", "abandoned", "stanza")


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
    # This is PostgreSQL's major version, which a repository of an earlier release does not report.
    version: str = ""
    # This says, in French, why the backup cannot be restored.
    damage: str = ""
    # An abandoned backup is on a timeline outside the cluster's history.
    abandoned: bool = False
    stanza: str = FIRST


@dataclass(frozen=True)
class Span:
    """A period in which every point in time can be restored."""

    start: datetime
    end: datetime


@dataclass(frozen=True)
class Drill:
    """The result of the last restore drill, with its ``problems`` in French.

    ``seconds`` is the time until the restored data could be served, if it was recorded.
    """

    date: datetime
    problems: tuple[str, ...]
    seconds: float | None = None


@dataclass(frozen=True)
class Repository:
    """The state of the repository: its backups, oldest first, and the gaps in its WAL archive."""

    backups: tuple[Backup, ...]
    gaps: tuple[dict[str, float], ...]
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
    copies: dict[str, dict[str, Any]] = field(default_factory=dict)
    branches: timelines.Timelines | None = None
    # This maps a node to a file in which a backup has read a damaged page.
    damaged_nodes: dict[str, str] = field(default_factory=dict)
    # These tell why the last backup failed, and whether the repository's disk is full.
    failure: str = ""
    full: bool = False
    # These are the stanza of the current key, then those that no key opens, those whose rotation
    # is unfinished, and those that the retention has removed (docker/backup/repository/stanzas.py).
    stanza: str = FIRST
    locked: tuple[str, ...] = ()
    rotating: tuple[str, ...] = ()
    expired: tuple[str, ...] = ()
    # docker/backup/archives/collector.py reports the monthly and yearly archives.
    archives: tuple[dict[str, Any], ...] = ()
    missing_archives: tuple[dict[str, Any], ...] = ()

    def has_damaged_files(self) -> bool:
        """Tell whether a backup or a WAL segment is known to be damaged."""
        return bool(self.damaged_wal) or any(one.damage for one in self.backups)

    @property
    def usable(self) -> list[Backup]:
        """The backups from which a restore can start."""
        return [one for one in self.backups if not (one.damage or one.abandoned)]

    def spans(self) -> list[Span]:
        """Return the restorable periods, oldest first, merging those that overlap."""
        found: list[Span] = []
        for backup in self.usable:
            end = self._reaches(backup)
            if found and backup.stop <= found[-1].end:
                found[-1] = Span(found[-1].start, max(end, found[-1].end))
            else:
                found.append(Span(backup.stop, end))
        return found

    def _reaches(self, backup: Backup) -> datetime:
        """Return how far WAL can be replayed on a backup: to the next gap, or to the end."""
        for gap in self.gaps:
            if gap["next"] > backup.last + 1:
                return max(_moment(gap["since"]), backup.stop)
        return max(self.archived or backup.stop, backup.stop)


def _moment(seconds: float) -> datetime:
    return datetime.fromtimestamp(seconds, UTC)


def observe(
    topology: Topology, leader: str | None = None, seconds: float = pgbackrest.PROBE_SECONDS
) -> Repository | None:
    """Return the repository's state, or None if there is no repository or it does not answer."""
    if not topology.backup:
        return None
    try:
        return read(pgbackrest.state(topology, seconds), last_archive_failure(topology, leader))
    except CitadelleError:
        return None


def read(found: dict[str, Any], failed_at: float | None = None) -> Repository:
    """Parse the output of `keeper.py state`. ``failed_at`` is the last archiving failure."""
    backups = tuple(
        Backup(
            row["label"],
            row["type"],
            _moment(row["start"]),
            _moment(row["stop"]),
            *(row[name] for name in FIELDS),
        )
        for row in (
            {"version": "", "damage": "", "abandoned": False, "stanza": FIRST} | one
            for one in found["backups"]
        )
    )
    archived = _moment(found["archived"]) if found["archived"] else None
    silent = failed_at is not None and archived is not None and failed_at > archived.timestamp()
    late = int((datetime.now(UTC) - archived).total_seconds()) if silent and archived else None
    since = _moment(found["since"]) if found.get("since") else None
    last = found.get("drill")  # an earlier release reports neither field
    return Repository(
        backups,
        tuple(found["gaps"]),
        archived,
        late,
        since,
        _drill(last) if last else None,
        verified=_moment(found["verified"]) if found.get("verified") else None,
        damaged_wal=tuple(found.get("damaged_wal", ())),
        unexplained=found.get("unexplained", False),
        copies=found.get("copies", {}),
        branches=timelines.read(found),
        damaged_nodes=found.get("damaged_nodes", {}),
        failure=found.get("failure", ""),
        full=found.get("full", False),
        stanza=found.get("stanza", FIRST),
        locked=tuple(found.get("locked", ())),
        rotating=tuple(found.get("rotating", ())),
        expired=tuple(found.get("expired", ())),
        archives=tuple(found.get("archives", ())),
        missing_archives=tuple(found.get("missing_archives", ())),
    )


def _drill(last: dict[str, Any]) -> Drill:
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
        ],
        "stray_timelines": [*repository.branches.strays] if repository.branches else [],
        "stanza": repository.stanza,
        "restorable": [
            {"from": span.start.isoformat(), "to": span.end.isoformat()}
            for span in repository.spans()
        ],
    }


def last_archive_failure(topology: Topology, leader: str | None) -> float | None:
    """Return when the primary last failed to archive; None if it never did, or does not answer."""
    if leader is None:
        return None
    try:
        output = postgres.run_sql(topology, leader, FAILED, seconds=6).strip()
    except CitadelleError:
        return None
    return float(output) if output else None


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

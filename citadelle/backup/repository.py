"""The repository of backups as it is: what can be restored, and what cannot."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any
from zoneinfo import ZoneInfo

from citadelle.backup import timelines
from citadelle.base.errors import CitadelleError
from citadelle.clients import pgbackrest, postgres
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology

# When the primary last failed to archive. When something last arrived, only the repository knows:
# PostgreSQL takes WAL that is given up for archived.
FAILED = """
SET statement_timeout = '2s';
SELECT extract(epoch FROM last_failed_time) FROM pg_stat_archiver
WHERE last_failed_time IS NOT NULL;
"""
FIELDS = ("size", "stored", "first", "last", "error", "version", "damage", "abandoned")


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
    # PostgreSQL's major version; a repository of an earlier version of the project does not say.
    version: str = ""
    # Why it cannot be restored, in French.
    damage: str = ""
    # It lies on no branch that the cluster was on.
    abandoned: bool = False


@dataclass(frozen=True)
class Span:
    """A time to every moment of which the data can go back."""

    start: datetime
    end: datetime


@dataclass(frozen=True)
class Drill:
    """The last backup that was restored to see; ``problems`` are in French.

    ``seconds`` is how long its data took to serve, if somebody noted it.
    """

    date: datetime
    problems: tuple[str, ...]
    seconds: float | None = None


@dataclass(frozen=True)
class Repository:
    """What there is: backups, oldest first, and the holes in the archives."""

    backups: tuple[Backup, ...]
    gaps: tuple[dict[str, float], ...]
    # When the last segment of WAL arrived.
    archived: datetime | None
    # For how long the primary has been failing to send any, in seconds.
    failing: int | None = None
    # When the repository was made, and when somebody last restored from it to see.
    since: datetime | None = None
    drill: Drill | None = None
    # When `pgbackrest verify` last ran, and what it found beside damaged backups.
    verified: datetime | None = None
    damaged_wal: tuple[str, ...] = ()
    unexplained: bool = False
    # What docker/backup/mirror.py says of each copy.
    copies: dict[str, dict[str, Any]] = field(default_factory=dict)
    branches: timelines.Timelines | None = None
    # By node, a file in which a backup has read a damaged page.
    damaged_nodes: dict[str, str] = field(default_factory=dict)
    # Why the last backup failed; whether its disk is full.
    failure: str = ""
    full: bool = False

    def spans(self) -> list[Span]:
        """Return every time that can be restored, oldest first, those that touch made one."""
        found: list[Span] = []
        for backup in (one for one in self.backups if not (one.damage or one.abandoned)):
            end = self._reaches(backup)
            if found and backup.stop <= found[-1].end:
                found[-1] = Span(found[-1].start, max(end, found[-1].end))
            else:
                found.append(Span(backup.stop, end))
        return found

    def _reaches(self, backup: Backup) -> datetime:
        """Return up to when WAL can be replayed on a backup: the next hole, or the newest."""
        for gap in self.gaps:
            if gap["next"] > backup.last + 1:
                return max(_moment(gap["since"]), backup.stop)
        return max(self.archived or backup.stop, backup.stop)


def _moment(seconds: float) -> datetime:
    return datetime.fromtimestamp(seconds, UTC)


def observe(
    topology: Topology, leader: str | None = None, seconds: float = pgbackrest.LOOK_SECONDS
) -> Repository | None:
    """Return what the repository holds; None when there is none, or it does not answer."""
    if not topology.backup:
        return None
    try:
        return read(pgbackrest.state(topology, seconds), failed(topology, leader))
    except CitadelleError:
        return None


def read(found: dict[str, Any], failed_at: float | None = None) -> Repository:
    """Return what `keeper.py state` says; ``failed_at`` is when the primary last could not send."""
    backups = tuple(
        Backup(
            row["label"],
            row["type"],
            _moment(row["start"]),
            _moment(row["stop"]),
            *(row[name] for name in FIELDS),
        )
        for row in (
            {"version": "", "damage": "", "abandoned": False} | one for one in found["backups"]
        )
    )
    archived = _moment(found["archived"]) if found["archived"] else None
    silent = failed_at is not None and archived is not None and failed_at > archived.timestamp()
    late = int((datetime.now(UTC) - archived).total_seconds()) if silent and archived else None
    since = _moment(found["since"]) if found.get("since") else None
    last = found.get("drill")  # a repository of an earlier version says neither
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
    )


def _drill(last: dict[str, Any]) -> Drill:
    return Drill(_moment(last["date"]), tuple(last["problems"]), last.get("seconds") or None)


def as_json(repository: Repository | None) -> dict[str, Any] | None:
    """Return what `invoke status --json` says: the last backup, and what can be restored."""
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
        "restorable": [
            {"from": span.start.isoformat(), "to": span.end.isoformat()}
            for span in repository.spans()
        ],
    }


def failed(topology: Topology, leader: str | None) -> float | None:
    """Return when the primary last failed to archive; None if it never did, or does not answer."""
    if leader is None:
        return None
    try:
        said = postgres.run_sql(topology, leader, FAILED, seconds=6).strip()
    except CitadelleError:
        return None
    return float(said) if said else None


def refuse_unreachable(repository: Repository, to: datetime, settings: Settings) -> None:
    """Raise CitadelleError, with the nearest moments, when the data cannot go back to this one."""
    spans = repository.spans()
    if any(span.start <= to <= span.end for span in spans):
        return
    edges = [edge for span in spans for edge in (span.start, span.end)]
    near = [
        f"au plus près {word}, le {shown(found, settings)}"
        for word, found in (
            ("avant", max((edge for edge in edges if edge < to), default=None)),
            ("après", min((edge for edge in edges if edge > to), default=None)),
        )
        if found
    ]
    nearest = " ; ".join(near) or "il n'y a encore aucune sauvegarde (« invoke backup »)"
    raise CitadelleError(f"Le {shown(to, settings)} n'est pas restaurable : {nearest}.")


def shown(moment: datetime, settings: Settings) -> str:
    """Return a moment as people write it, in the time zone of .env."""
    return f"{moment.astimezone(ZoneInfo(settings.time_zone)):%d/%m/%Y %H:%M:%S}"

"""Describe the JSON in which docker/backup/ reports the repository's state and plans a restore.

A repository may still run the image of an earlier release, which omits the keys that are not
required here. Dates are in Unix time. `citadelle.backup.repository` parses the state.
"""

from typing import NotRequired, TypedDict


class BackupRow(TypedDict):
    """The keys of a backup that the workstation reads (docker/backup/repository/contents.py)."""

    label: str
    type: str
    start: float
    stop: float
    size: int
    stored: int
    first: int
    last: int
    error: bool
    version: NotRequired[str]
    damage: NotRequired[str]
    abandoned: NotRequired[bool]
    stanza: NotRequired[str]
    reaches: NotRequired[float | None]


class Gap(TypedDict):
    """A break in the archive, between the segments at the positions ``last`` and ``next``."""

    last: int
    next: int
    # Those two segments arrived at these times.
    since: float
    until: float


class TimelineSummary(TypedDict):
    """The cluster's branch. JSON gives each pair as a list."""

    current: int
    ends: list[tuple[int, int]]
    free: int
    strays: list[tuple[int, float]]
    rivals: list[tuple[int, float]]


class DrillRow(TypedDict):
    """The result of the last restore drill."""

    date: float
    problems: list[str]
    seconds: NotRequired[float]


class CopyStatus(TypedDict):
    """An off-site copy (docker/backup/repository/copy_reports.py). An unknown number is 0."""

    error: str
    # The copy has the WAL up to ``date``, and all the files up to ``complete``.
    date: float
    complete: NotRequired[float]
    # These are the mode and the duration of the bucket's object lock.
    lock: str
    days: float
    # Only the copy has these files.
    lost: NotRequired[list[str]]
    # These files differ from their copy.
    suspects: NotRequired[list[str]]
    damaged_info: NotRequired[list[str]]


class ArchiveRow(TypedDict):
    """A monthly or yearly archive. What its manifest does not give is None."""

    database: str
    period: str
    # This and ``expires`` are in ISO 8601.
    instant: str | None
    size: int | None
    sha256: str | None
    path: str
    expires: str | None
    damage: str


class MissingRow(TypedDict):
    """An archive that a rule asks for. If it is ``lost``, no backup leads to its period."""

    database: str
    period: str
    error: str
    late: bool
    lost: bool


class State(TypedDict):
    """The keys of `keeper.py state` that the workstation reads."""

    backups: list[BackupRow]
    gaps: list[Gap]
    archived: float | None
    # This is the major version of PostgreSQL that archives there now.
    version: str | None
    lsn: NotRequired[int | None]
    timelines: NotRequired[TimelineSummary]
    since: NotRequired[float | None]
    drill: NotRequired[DrillRow | None]
    verified: NotRequired[float | None]
    unexplained: NotRequired[bool]
    damaged_wal: NotRequired[list[str]]
    damaged_histories: NotRequired[list[str]]
    damaged_nodes: NotRequired[dict[str, str]]
    stanza: NotRequired[str]
    stanzas: NotRequired[dict[str, int]]
    locked: NotRequired[dict[str, float]]
    rotating: NotRequired[list[str]]
    expired: NotRequired[list[str]]
    copies: NotRequired[dict[str, CopyStatus]]
    # keeper.py adds the next keys, which planner.py does not report.
    failure: NotRequired[str]
    full: NotRequired[bool]
    archives: NotRequired[list[ArchiveRow]]
    missing_archives: NotRequired[list[MissingRow]]
    clock: NotRequired[float]


class ExcludedDatabase(TypedDict):
    """A database that a selective restore leaves out, with its size in bytes."""

    name: str
    size: int


class ReplayPlan(TypedDict):
    """The keys of a plan that the workstation uses (docker/backup/restore/selection.py).

    A plan has other keys, which must reach replay.py unchanged.
    """

    # These describe the backup. A selective plan's size leaves out the excluded databases.
    label: str
    stop: float
    size: int
    version: str
    damaged_pages: bool
    # The data are consistent at the first of these segments, and the archive ends at the second.
    consistent: int
    last: int
    # These say, in French, why later backups were not chosen.
    skipped: list[str]
    # With this position, the replay stops there and not at its target.
    lsn: NotRequired[str]
    # Only a selective plan has the next keys. ``excluded`` is by OID.
    databases: NotRequired[list[str]]
    excluded: NotRequired[dict[str, ExcludedDatabase]]
    reserve: NotRequired[int]


class Survey(State):
    """What planner.py prints: the state, with either a plan or a refusal in French."""

    plan: NotRequired[ReplayPlan]
    refusal: NotRequired[str]
    # A refusal comes with the last restorable time, if it is known.
    reached: NotRequired[float | None]

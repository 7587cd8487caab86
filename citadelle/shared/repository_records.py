"""The JSON in which docker/backup/ reports the repository's state and plans a restore.

Dates are in Unix time. A repository may still run the image of 1.6.0, so a newer key is optional.
"""

from typing import NotRequired, TypedDict


class BackupRow(TypedDict):
    """One backup in the repository's state. Its dates are in Unix time."""

    label: str
    stanza: str
    type: str
    # The primary's clock gives these two dates, and the repository's clock gives ``taken``.
    start: float
    stop: float
    taken: float
    # `contents._add_reach` sets these two.
    reaches: float | None
    set_back: bool
    # These are the bytes of the data, and those that the backup adds to the repository.
    size: int
    stored: int
    # These are the positions (see `contents.place`) of the segments ``first_wal`` and ``wal``.
    first: int
    last: int
    # This tells whether the backup has read a damaged page.
    error: bool
    # These are PostgreSQL's major version, and its number in the sequence of `info`.
    version: str
    database: int
    # These are the labels of the backups that it depends on.
    needs: list[str]
    first_wal: str
    wal: str
    lsn: str
    abandoned: bool
    damage: str
    # keeper.py adds the counted age, in seconds.
    age: NotRequired[float]


class Gap(TypedDict):
    """A break in the archive, between the segments at the positions ``last`` and ``next``."""

    last: int
    next: int
    # Those two segments arrived at these times.
    since: float
    until: float
    # This is the first missing segment, or None at a change of major version.
    segment: str | None


class TimelineSummary(TypedDict):
    """The cluster's branch, and the other timelines with the time of their last file."""

    current: int
    ends: list[tuple[int, int]]
    free: int
    strays: list[tuple[int, float]]
    rivals: list[tuple[int, float]]


class CopyStatus(TypedDict):
    """An off-site copy in the repository's state. A number that is unknown is 0."""

    # This is the mode of the bucket's object lock, which lasts ``days``.
    lock: str
    error: str
    # The copy has the WAL up to ``date``, and all the files up to ``complete``.
    date: float
    complete: float
    days: float
    # Only the copy has these files.
    lost: list[str]
    lost_count: int
    # These files differ from their copy.
    suspects: list[str]
    damaged_info: list[str]
    lost_archives: list[str]


class DrillRow(TypedDict):
    """The result of the last restore drill."""

    date: float
    problems: list[str]
    seconds: NotRequired[float]


class State(TypedDict):
    """The repository's state (docker/backup/repository/contents.py)."""

    backups: list[BackupRow]
    version: str | None
    database: int
    timelines: TimelineSummary
    damaged_nodes: dict[str, str]
    gaps: list[Gap]
    archived: float | None
    lsn: int | None
    since: float | None
    drill: DrillRow | None
    verified: float | None
    unexplained: bool
    damaged_wal: list[str]
    damaged_histories: list[str]
    stanza: str
    stanzas: dict[str, int]
    # This gives, for each stanza that no key opens, when it last received WAL.
    locked: dict[str, float]
    rotating: list[str]
    expired: list[str]
    copies: dict[str, CopyStatus]


class ArchiveRow(TypedDict):
    """A stored archive in the repository's state. What its manifest does not give is None."""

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


class Database(TypedDict):
    """A database of a backup, with its size in bytes."""

    name: str
    size: int


# The keys are OIDs.
Databases = dict[str, Database]


class Plan(TypedDict):
    """A restore, which planner.py plans and replay.py runs."""

    # The restore reads these stanzas, its backup's first.
    stanzas: list[str]
    # These describe the backup. A selective plan's size leaves out the excluded databases.
    label: str
    stop: float
    size: int
    version: str
    damaged_pages: bool
    # This is PostgreSQL's recovery_target_timeline, and ``last_timeline`` is its number.
    timeline: str
    last_timeline: int
    # The data are consistent at the first of these segments, and the archive ends at the second.
    consistent: int
    last: int
    # `planner.plan` adds the next keys once it has chosen the backup.
    # These say, in French, why later backups were not chosen.
    skipped: NotRequired[list[str]]
    # This is the time to reach, or None for the end of the archive.
    target: NotRequired[float | None]
    # No timeline has this number or a higher one.
    free: NotRequired[int]
    # These history files cannot be read.
    damaged: NotRequired[list[str]]
    # A caller may add this position, at which the replay then stops.
    lsn: NotRequired[str]
    # Only a selective plan has the next keys. ``reserve`` is the disk space to leave free.
    databases: NotRequired[list[str]]
    superuser: NotRequired[str]
    excluded: NotRequired[Databases]
    reserve: NotRequired[int]

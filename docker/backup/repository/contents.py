"""Read the repository's state: backups, archived WAL, gaps in it, and past PITRs.

The backup and restore programs use it beside the repository. It needs only the standard library.
"""

from __future__ import annotations

import contextlib
import json
import math
import re
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple, TypedDict, cast

from backup.repository import commits, expiry, lost_wal, stanzas, timelines, wal_index
from backup.repository.copy_reports import COPIES, copy_status, replayable_until
from backup.repository.state_files import replace, stored
from backup.repository.timelines import HISTORY, Branch, Timeline, Tree
from backup.repository.wal_index import Range, arrived, number

from citadelle.shared.repository_layout import STANZA
from citadelle.shared.repository_records import BackupRow, DrillRow, Gap, State, TimelineSummary
from citadelle.shared.wal import SEGMENT_BYTES, history_rows

# State is kept with the backups, because a compromised PostgreSQL can write to the archive.
BACKUPS = stanzas.backups(STANZA)
# This records the repository's creation time, since each backup rewrites pgBackRest's own files.
MADE = BACKUPS / "made"
# The last drill's result is kept here so that monitoring and every operator can read it.
DRILL = BACKUPS / "drill.json"
# integrity.py records the results of its file check and of its checksum verification here.
CHECKED, VERIFIED = BACKUPS / "checked.json", BACKUPS / "verified.json"
# This maps each node to a file in which a backup found a damaged page.
PAGES = BACKUPS / "pages.json"
# Segments are archived in parallel, so a gap this recent may be a segment still in transit.
IN_FLIGHT_SECONDS = 3
HISTORY_BYTES = 2**20
# This matches the reason in a history file when a PITR, and not a failover, began the timeline.
RESTORED = re.compile(r"\t(?:before|after) (?:\d|LSN)")
# History files are encrypted, so their parsed content is cached here by name, date and size.
HISTORIES = BACKUPS / "timelines.json"
# take.py gives each backup this annotation: when it started, by the repository's clock.
TAKEN = "repository-time"
# Two dates that should follow one another may be this far out of order without a wrong clock.
DISORDER_SECONDS = 60
# These offsets exceed any real segment count. WAL numbers repeat after a PITR, so later segments
# are numbered from the next multiple of RETURN. VERSION does the same for a new major version,
# which cannot replay earlier WAL.
RETURN, VERSION = 1 << 48, 1 << 64


class Info(TypedDict):
    """The rows ``backup`` and ``db`` of `pgbackrest info`, over all the stanzas."""

    backup: list[dict[str, Any]]
    db: list[dict[str, Any]]
    stanzas: dict[str, int]
    locked: list[str]


def info() -> Info:
    """Return the backups, in the order of stanzas and labels, and the versions of PostgreSQL.

    Each stanza numbers its versions from 1: ``stanzas`` gives what is added to its numbers to make
    one sequence. ``locked`` lists the stanzas that do not open, when there are several.
    """
    current = stanzas.current()
    merged: Info = {"backup": [], "db": [], "stanzas": {}, "locked": []}
    names = sorted({*stanzas.present(), current})
    for name in names:
        if name > current and not stanzas.has_wal(name):
            continue  # a rotation has prepared it, and nothing was written to it
        try:
            own = stanzas.info(name)
        except OSError:
            if name == current:
                raise
            merged["locked"].append(name)
            continue
        if own["db"]:
            _append(merged, name, own)
        elif len(names) > 1 and stanzas.has_wal(name):
            merged["locked"].append(name)
    return merged


def _append(merged: Info, name: str, own: dict[str, Any]) -> None:
    """Add a stanza to ``merged``, and renumber its versions to continue the sequence."""
    offset = 0
    if merged["db"]:
        # A version that the previous stanza ends with keeps its number in this one.
        last = merged["db"][-1]
        shared = (version["id"] for version in own["db"] if stanzas.same_database(version, last))
        offset = last["id"] - next(shared, 0)
    for row in (*own["db"], *(backup["database"] for backup in own["backup"])):
        row["id"] += offset
    merged["stanzas"][name] = offset
    merged["db"] += own["db"]
    merged["backup"] += [backup | {"stanza": name} for backup in own["backup"]]


def trees(
    offsets: Mapping[str, int], backups: Iterable[tuple[int, str, float]] = ()
) -> dict[int, Tree]:
    """Return the timelines of each version, over the ``stanzas`` of `info`.

    A backup is its version, last segment and date.
    """
    segments = wal_index.ranges({stanzas.archive(name): n for name, n in offsets.items()})
    histories, _ = _histories(offsets)
    saved = list(backups)
    records = list(arrived(offsets, "*/*.leader"))
    versions = {*histories, *(one.version for one in segments), *(one[0] for one in saved)}
    return {
        version: Tree(
            histories.get(version, {}),
            [one for one in segments if one.version == version],
            timelines.records({path.name for own, path, _ in records if own == version}),
            [(int(wal[:8], 16), at) for own, wal, at in saved if own == version],
        )
        for version in versions
    }


def _histories(offsets: Mapping[str, int]) -> tuple[dict[int, dict[int, Timeline]], list[Path]]:
    """Return the history files by version and timeline, then the damaged ones; cache the others."""
    found: dict[int, dict[int, Timeline]] = {}
    damaged = []
    cached = stored(HISTORIES)
    parsed = {}
    for version, path, at in arrived(offsets, "*/*.history"):
        if not HISTORY.fullmatch(path.name):
            continue
        key = f"{path} {at} {_size(path)}"
        if key in cached:
            parsed[key] = cached[key]
        elif (text := history(path)) is not None:
            last_line = text.rstrip().rpartition("\n")[2]
            began_with_pitr = bool(RESTORED.search(last_line))
            parsed[key] = [list(timelines.forks(text).items()), began_with_pitr]
        else:
            damaged.append(path)
        ends, restored = parsed.get(key, ((), False))
        of_version = found.setdefault(version, {})
        timeline = int(path.stem, 16)
        # When several stanzas have this file, the first one with any content counts.
        if timeline not in of_version or not of_version[timeline].ends:
            of_version[timeline] = Timeline(dict(ends), at, restored)
    if parsed.keys() != cached.keys():
        with contextlib.suppress(OSError):  # a restore only reads the repository
            replace(HISTORIES, json.dumps(parsed))
    return found, damaged


def _size(path: Path) -> int:
    try:
        return path.stat().st_size
    except OSError:
        return 0


def damaged_histories(offsets: Mapping[str, int]) -> list[Path]:
    """Return the history files that cannot be read. Each one counts as absent."""
    return sorted(_histories(offsets)[1])


class Followed(NamedTuple):
    """The cluster's branches by version, their segments, and the timelines begun by a PITR."""

    branches: dict[int, list[Branch]]
    segments: list[Range]
    # Each of these is a version and a timeline.
    returned: list[tuple[int, int]]


def followed(found: Mapping[int, Tree], leaders: Mapping[int, int]) -> Followed:
    """Return the archive without stray timelines; ``leaders`` gives each version's leader."""
    ours = Followed({}, [], [])
    for version, tree in found.items():
        leader = leaders.get(version, 0)
        ours.branches[version] = branches = timelines.followed(tree, leader)
        ours.returned.extend((version, timeline) for timeline in timelines.restores(tree, leader))
        for segments in tree.segments:
            clipped = (branch.clip(segments) for branch in branches)
            parts = [part for part in clipped if part is not None]
            if parts:
                ours.segments.append(max(parts))  # they start together, so this is the longest
    return ours


def history(path: Path) -> str | None:
    """Return a history file, or None if damaged: a compromised PostgreSQL may have sent it."""
    # Even a file without content, which marks a number as taken, has a header once encrypted.
    if not path.is_file() or not 0 < _size(path) <= HISTORY_BYTES:
        return None
    # A failure is not raised, because one bad file must not stop the backup scheduler.
    said = subprocess.run(stanzas.read_command(path), capture_output=True, check=False)
    text = said.stdout.decode(errors="replace")
    rows = [line for line in text.split("\n") if line]
    if said.returncode or not all(map(history_rows, rows)):
        return None
    return text


def place(version: int, timeline: int, segment: int, returned: Sequence[tuple[int, int]]) -> int:
    """Return a segment's position in an order that spans PITRs and major versions."""
    earlier_restores = [began for began in returned if began <= (version, timeline)]
    return segment + RETURN * len(earlier_restores) + VERSION * version


def _place_of(version: int, wal: str, returned: Sequence[tuple[int, int]]) -> int:
    return place(version, int(wal[:8], 16), number(wal), returned)


def gaps(segments: list[Range], returned: Sequence[tuple[int, int]]) -> Iterator[Gap]:
    """Yield the breaks that stop a replay: missing segments, or a change of major version."""
    ordered = sorted(
        (place(span.version, span.timeline, span.first, returned), span) for span in segments
    )
    # These are the position, the arrival time and the timeline of the furthest segment so far.
    reached, since, timeline = None, 0.0, 0
    for start, span in ordered:
        if reached is not None:
            gap = Gap(last=reached, next=start, since=since, until=span.since, segment=None)
            same_numbering = start // RETURN == reached // RETURN
            same_version = start // VERSION == reached // VERSION
            if same_numbering and start > reached + 1:
                first_missing = wal_index.name(timeline, reached % RETURN + 1)
                yield gap | {"segment": first_missing}
            elif not same_version:
                yield gap
        end = start + span.last - span.first
        if reached is None or end >= reached:
            reached, since, timeline = end, span.until, span.timeline


def _breaks(ours: Followed, rows: list[BackupRow], seen: list[Range]) -> list[Gap]:
    """Return the `gaps`, with those at either end of the WAL and those of lost history files."""
    record = expiry.read()
    usable = [
        row
        for row in rows
        if not (row["damage"] or row["abandoned"] or record.covers(_manifest(row)))
    ]
    oldest = min((row["last"] for row in usable), default=math.inf)
    expected = []
    for row in usable:
        timeline = int(row["wal"][:8], 16)
        last = number(row["wal"])
        ended = row["taken"] + row["stop"] - row["start"]
        expected.append(Range(row["database"], timeline, last, last, ended, ended))
    for span in seen:
        is_followed = any(branch.clip(span) for branch in ours.branches.get(span.version, ()))
        if is_followed and place(span.version, span.timeline, span.last, ours.returned) > oldest:
            expected.append(span)
    segments = [*ours.segments, *lost_wal.markers(expected, ours.segments)]
    return [*gaps(segments, ours.returned), *_without_history(ours)]


def _without_history(ours: Followed) -> Iterator[Gap]:
    """Yield a gap before each timeline whose history file is lost: no replay can enter it."""
    for version, branches in ours.branches.items():
        segments = [one for one in ours.segments if one.version == version]
        for branch in branches:
            own = [one for one in segments if one.timeline == branch.tip]
            earlier = [one for one in segments if one.timeline < branch.tip]
            if own and earlier and not branch.ends:
                first = min(own)
                start = place(version, first.timeline, first.first, ours.returned)
                yield {
                    "last": start - 1,
                    "next": start + 1,
                    "since": min(max(earlier).until, first.since),
                    "until": first.since,
                    "segment": wal_index.name(branch.tip, first.first),
                }


def _manifest(row: BackupRow) -> str:
    return f"backup/{row['stanza']}/{row['label']}/backup.manifest"


def _without_manifest(rows: list[BackupRow]) -> dict[str, str]:
    """Return the backups that pgBackRest still lists although they are gone, unless they expire."""
    gone = [row for row in rows if not (stanzas.ROOT / _manifest(row)).exists()]
    record = expiry.read()
    lost = [row["label"] for row in gone if not record.covers(_manifest(row))]
    return dict.fromkeys(lost, "backup.manifest manque")


def _arrival_before(segment: Path) -> float:
    """Return when the segment before this one arrived, or 0 if it is absent."""
    position = wal_index.name(0, number(segment.name) - 1)[8:]
    pattern = f"????????{position[:8]}/????????{position}-*"
    arrivals = []
    for path in segment.parents[1].glob(pattern):
        with contextlib.suppress(OSError):  # it has expired meanwhile
            if path.name < segment.name:
                arrivals.append(path.stat().st_mtime)
    return max(arrivals, default=0)


def state(leader: int = 0) -> State:
    """Return what `invoke status` and `invoke backup.list` show; ``leader`` as for `choose`."""
    known = info()
    offsets = known["stanzas"]
    saved = [
        (backup["database"]["id"], backup["archive"]["stop"], backup["timestamp"]["stop"])
        for backup in known["backup"]
    ]
    current = known["db"][-1]["id"] if known["db"] else 0
    forest = trees(offsets, saved)
    ours = followed(forest, {current: leader})
    branches, segments, returned = ours
    versions = {db["id"]: db["version"] for db in known["db"]}
    rows = [_row(backup, versions, returned) for backup in known["backup"]]
    for row in rows:
        end = int(row["wal"][:8], 16), timelines.lsn(row["lsn"])
        row["abandoned"] = not any(branch.holds(*end) for branch in branches[row["database"]])
    rows = in_order(rows)
    verified = stored(VERIFIED)
    checked = stored(CHECKED)
    damaged = _without_manifest(rows) | verified.get("backups", {})
    damaged |= checked.get("backups", {})
    for row in rows:
        row["damage"] = _damage(row, damaged)
    seen = lost_wal.last_seen(offsets, segments)
    holes = _breaks(ours, rows, seen)
    if any(abs(time.time() - gap["until"]) < IN_FLIGHT_SECONDS for gap in holes):
        # Look again once segments in transit have arrived. Later gaps are too recent to count.
        time.sleep(IN_FLIGHT_SECONDS)
        again = _breaks(followed(trees(offsets, saved), {current: leader}), rows, seen)
        horizon = max(gap["next"] for gap in holes)
        holes = [gap for gap in again if gap["last"] < horizon]
    copies = {}
    for kind in ("sftp", "s3"):
        told = stored(COPIES / f"{kind}.json")
        copies[kind] = copy_status(told)
        copies[kind]["date"] = min(copies[kind]["date"], replayable_until(told, rows, holes))
    damaged_names = sorted({*verified.get("wal", ()), *checked.get("wal", ())})
    unreadable = [file for name in damaged_names for file in arrived(offsets, name)]
    for version, path, at in unreadable:
        where = _place_of(version, path.name, returned)
        since = _arrival_before(path)
        segment = path.name[:24]
        holes.append(Gap(last=where - 1, next=where + 1, since=since, until=at, segment=segment))
    holes.sort(key=lambda gap: gap["last"])
    _add_reach(rows, holes, ours, commits.Search(offsets))
    redate(rows)
    return {
        "backups": rows,
        # This is the major version of PostgreSQL that archives here now.
        "version": known["db"][-1]["version"] if known["db"] else None,
        "database": current,
        "timelines": _described(forest.get(current, Tree({}, [])), leader),
        "damaged_nodes": stored(PAGES),
        "gaps": holes,
        "archived": _archived(segments),
        "lsn": (max(segments).last + 1) * SEGMENT_BYTES if segments else None,
        "since": created(),
        "drill": cast(DrillRow | None, stored(DRILL) or None),
        "verified": verified.get("date"),
        "unexplained": verified.get("unexplained", False),
        "damaged_wal": [path.name[:24] for _, path, _ in unreadable],
        "damaged_histories": sorted({path.name for path in damaged_histories(offsets)}),
        "stanza": stanzas.current(),
        "stanzas": offsets,
        "locked": {name: _last_arrival(name) for name in known["locked"]},
        "rotating": stanzas.having(stanzas.ROTATING),
        "expired": stanzas.expired(),
        "copies": copies,
    }


def created() -> float | None:
    """Return when the repository was created; None if that is not recorded, or is unreadable."""
    try:
        return float(MADE.read_text())
    except (FileNotFoundError, ValueError):
        return None


def in_order(rows: list[BackupRow]) -> list[BackupRow]:
    """Sort the backups as the WAL does, which needs no clock. The abandoned ones stay in place."""

    def end(row: BackupRow) -> tuple[int, str, int]:
        return row["database"], row["wal"][:8], timelines.lsn(row["lsn"])

    on_branch = iter(sorted((row for row in rows if not row["abandoned"]), key=end))
    return [row if row["abandoned"] else next(on_branch) for row in rows]


def _add_reach(
    rows: list[BackupRow], holes: list[Gap], ours: Followed, search: commits.Search
) -> None:
    """Give to the last usable backup before each gap the date of the last commit that it reaches.

    ``set_back`` tells that this commit is dated before the backup: the primary's clock went back.
    """
    searched = set()
    for row in reversed(rows):
        ahead = (gap["last"] for gap in holes if gap["next"] > row["last"] + 1)
        limit = max(next(ahead, math.inf), row["last"])
        if row["damage"] or row["abandoned"] or limit in searched:
            continue
        searched.add(limit)
        # After a PITR, the last commit of the branch that it left may still be the latest.
        dates = {row["last"] // RETURN: row["stop"]}
        for numbering, ranges in _replayed(ours, row, limit).items():
            if commit := search.last(row["version"], row["database"], _newest_first(ranges)):
                dates[numbering] = commit
        reaches = max(dates.values())
        row["reaches"] = reaches
        row["set_back"] = reaches < row["stop"] - DISORDER_SECONDS
    search.save()


def _replayed(ours: Followed, row: BackupRow, limit: float) -> dict[int, list[Range]]:
    """Return the segments after a backup and up to a position, grouped between the PITRs."""
    found = defaultdict(list)
    for one in ours.segments:
        offset = place(one.version, one.timeline, 0, ours.returned)
        first = max(one.first, row["last"] + 1 - offset)
        last = int(min(one.last, limit - offset))
        if one.version == row["database"] and first <= last:
            found[offset // RETURN].append(one._replace(first=first, last=last))
    return found


def _newest_first(ranges: list[Range]) -> Iterator[str]:
    for one in sorted(ranges, reverse=True):
        for segment in range(one.last, one.first - 1, -1):
            yield wal_index.name(one.timeline, segment)


def redate(rows: list[BackupRow]) -> None:
    """Date by the repository's clock the backups that a late primary has dated too early.

    A PITR would otherwise start from a backup that was taken after its target.
    """
    confirmed = 0.0
    for row in rows:
        lateness = row["taken"] - row["start"]
        if abs(lateness) <= DISORDER_SECONDS:
            confirmed = row["stop"]
        elif lateness > 0 and row["stop"] < confirmed:
            row["start"] += lateness
            row["stop"] += lateness


def _archived(segments: list[Range]) -> float | None:
    """Return when WAL last arrived. A date in the future would hide that archiving has stopped."""
    arrivals = [one.until for one in segments]
    past = [date for date in arrivals if date <= time.time() + DISORDER_SECONDS]
    return max(past or arrivals, default=None)


def _last_arrival(name: str) -> float:
    """Return when a stanza last received WAL, which needs no key."""
    return max((one.until for one in wal_index.ranges({stanzas.archive(name): 0})), default=0)


def _described(tree: Tree, leader: int) -> TimelineSummary:
    """Return the choice of a branch, with when each other timeline's last file arrived."""
    choice = timelines.choose(tree, leader)
    return {
        "current": choice.branch.tip,
        "ends": [*choice.branch.ends.items()],
        "free": choice.free,
        "strays": [(one, tree.until(one)) for one in choice.strays],
        "rivals": [(one, tree.until(one)) for one in choice.rivals],
    }


def _damage(row: BackupRow, damaged: dict[str, str]) -> str:
    """Return, in French, why a backup cannot be restored."""
    inherited = (f"elle dépend de {label}" for label in row["needs"] if label in damaged)
    return damaged.get(row["label"]) or next(inherited, "")


def _row(
    backup: dict[str, Any], versions: dict[int, str], returned: Sequence[tuple[int, int]]
) -> BackupRow:
    """Return the state's row for one backup; ``start`` and ``stop`` are by the primary's clock."""
    start, wal = backup["timestamp"]["start"], backup["archive"]
    database = backup["database"]["id"]
    taken = backup.get("annotation", {}).get(TAKEN, "")
    return {
        "label": backup["label"],
        "stanza": backup["stanza"],
        "type": backup["type"],
        "start": start,
        "stop": backup["timestamp"]["stop"],
        # A backup that take.py did not annotate has only the primary's date.
        "taken": int(taken) if taken.isdecimal() else start,
        "reaches": None,
        "set_back": False,
        "size": backup["info"]["size"],
        "stored": backup["info"]["repository"]["delta"],
        "first": _place_of(database, wal["start"], returned),
        "last": _place_of(database, wal["stop"], returned),
        "error": bool(backup["error"]),
        "version": versions[database],
        "database": database,
        "needs": backup["reference"] or [],
        "first_wal": wal["start"],
        "wal": wal["stop"],
        "lsn": backup["lsn"]["stop"],
        # `state` sets these two.
        "abandoned": False,
        "damage": "",
    }

"""Decide which branch of a repository's timelines is the cluster's, without reading any file.

The highest timeline may come from a trial promotion, so the primary records in the repository that
it holds the leader lock (docker/monitor/history.py). Without a record the dates decide, or else the
choice stays ambiguous.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from backup.repository.wal_index import Range

from citadelle.shared.wal import SEGMENT_BYTES, history_rows

HISTORY = re.compile(r"[0-9A-F]{8}\.history")
RECORD = re.compile(r"([0-9A-F]{8})-([0-9A-F]{8})-([0-9A-F]{8})\.leader")
# Without a record, a timeline that outlasted another by this long is taken to be the cluster's.
OUTLIVED_SECONDS = 600
# Each skipped timeline number costs a file, so larger jumps are not trusted.
MOST_SKIPPED = 1000


def lsn(text: str) -> int:
    """Return a position in the WAL as a number."""
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def forks(history: str) -> dict[int, int]:
    """Return the LSN at which each ancestor in a history file ends.

    After a PITR to before a failover, PostgreSQL still lists the later timelines, with the ends
    that they had. None of them goes beyond the lowest end that follows it.
    """
    rows = history_rows(history)
    ends = [position for _, position in rows]
    for row in reversed(range(len(rows) - 1)):
        ends[row] = min(ends[row], ends[row + 1])
    parents = [parent for parent, _ in rows]
    return dict(zip(parents, ends, strict=True))


class Record(NamedTuple):
    """``timeline`` held the leader lock while the numbers up to ``highest`` were taken."""

    sequence: int
    timeline: int
    highest: int

    @property
    def name(self) -> str:
        """The name of the record's file, which is empty."""
        return f"{self.sequence:08X}-{self.timeline:08X}-{self.highest:08X}.leader"


def records(names: Iterable[str]) -> list[Record]:
    """Parse the leader records among these file names, oldest first."""
    found = []
    for name in names:
        if match := RECORD.fullmatch(name):
            sequence, timeline, highest = (int(part, 16) for part in match.groups())
            found.append(Record(sequence, timeline, highest))
    return sorted(found)


class Branch(NamedTuple):
    """A timeline, and where each of its ancestors ends."""

    tip: int
    ends: Mapping[int, int]

    def holds(self, timeline: int, position: int) -> bool:
        """Tell whether a backup or a node that ends there can go on along this branch."""
        if timeline == self.tip:
            return True
        return timeline in self.ends and position <= self.ends[timeline]

    def start(self, timeline: int) -> int | None:
        """Return where one of its timelines begins; None for any other."""
        if timeline != self.tip and timeline not in self.ends:
            return None
        earlier = [end for parent, end in self.ends.items() if parent < timeline]
        return max(earlier, default=0)

    def timeline_of(self, segment: int) -> int:
        """Return from which timeline a segment is read: at a fork, from the new one."""
        whole = (parent for parent, end in self.ends.items() if segment < end // SEGMENT_BYTES)
        return min(whole, default=self.tip)

    def clip(self, segments: Range) -> Range | None:
        """Return the part of a range that a replay reads."""
        if segments.timeline == self.tip:
            return segments
        if segments.timeline not in self.ends:
            return None
        fork_segment = self.ends[segments.timeline] // SEGMENT_BYTES
        last = min(segments.last, fork_segment - 1)
        if last < segments.first:
            return None
        return segments._replace(last=last)


class Timeline(NamedTuple):
    """A history file; without ``ends``, it only marks a number as taken."""

    ends: Mapping[int, int]
    arrived: float
    # It began with a PITR of the cluster.
    restored: bool = False


@dataclass(frozen=True)
class Tree:
    """What a repository has of one version of PostgreSQL; a backup is a timeline and a date."""

    histories: Mapping[int, Timeline]
    segments: Sequence[Range]
    records: Sequence[Record] = ()
    backups: Sequence[tuple[int, float]] = ()

    @property
    def timelines(self) -> set[int]:
        """The timelines that have a history, a backup or a segment."""
        with_history = {number for number, history in self.histories.items() if history.ends}
        with_backup = {timeline for timeline, _ in self.backups}
        with_wal = {segments.timeline for segments in self.segments}
        return with_history | with_backup | with_wal

    def branch(self, tip: int) -> Branch:
        """Return a timeline's branch, with its ancestors."""
        return Branch(tip, self.histories[tip].ends if tip in self.histories else {})

    def until(self, timeline: int) -> float:
        """Return when a timeline's last file arrived."""
        arrivals = [one.until for one in self.segments if one.timeline == timeline]
        if timeline in self.histories:
            arrivals.append(self.histories[timeline].arrived)
        return max(arrivals, default=0.0)

    def before(self, limit: int) -> Tree:
        """Return the tree without timeline ``limit`` and the later ones."""
        return replace(
            self,
            histories={number: one for number, one in self.histories.items() if number < limit},
            segments=[one for one in self.segments if one.timeline < limit],
            records=[one for one in self.records if one.timeline < limit],
            backups=[(timeline, date) for timeline, date in self.backups if timeline < limit],
        )


class Choice(NamedTuple):
    """The cluster's branch, and the first number above all that are taken.

    ``strays`` never held the lock. With ``rivals``, the branch is only the likeliest of them.
    """

    branch: Branch
    free: int
    strays: Collection[int] = ()
    rivals: Collection[int] = ()


def choose(tree: Tree, leader: int = 0) -> Choice:
    """Choose the cluster's branch; ``leader`` is the current leader's timeline, if any."""
    free = _first_free_number(tree, leader)
    candidates = _candidates(tree, leader)
    branch = tree.branch(max(candidates))
    rivals = _rivals(tree, branch) & candidates
    if not rivals:
        return Choice(branch, free, strays=_strays(tree, branch))
    rivals.add(branch.tip)
    last_written = max(rivals, key=tree.until)
    return Choice(tree.branch(last_written), free, rivals=sorted(rivals))


def _first_free_number(tree: Tree, leader: int) -> int:
    """Return the timeline number above all that are taken; 1 always is."""
    taken = {1, leader} | tree.timelines
    taken.update(tree.histories)
    taken.update(record.highest for record in tree.records)
    return max(taken) + 1


def _candidates(tree: Tree, leader: int) -> set[int]:
    """Return the timelines that may be the cluster's latest."""
    present = tree.timelines
    if leader in present:
        return {leader}
    recorded = [record for record in tree.records if record.timeline in present]
    if not recorded:
        return present or {1}
    # A timeline that began after the last record may not have had time to write its own.
    last = max(recorded)
    later = {timeline for timeline in present if timeline > last.highest}
    return {last.timeline} | later


def _strays(tree: Tree, branch: Branch) -> list[int]:
    """Return the timelines that are known never to have held the leader lock."""
    leaders = {branch.tip} | {record.timeline for record in tree.records}
    held_lock = set(leaders)
    for leader in leaders:
        held_lock.update(tree.branch(leader).ends)
    first_leader = min(leaders)
    if branch.ends:
        # Before the first record, a timeline may have been the cluster's until a PITR left it.
        restored = [number for number, history in tree.histories.items() if history.restored]
        known_after = max((number for number in restored if number <= first_leader), default=0)
    else:
        # Without a history file, any earlier timeline may be an ancestor.
        known_after = first_leader
    return sorted(number for number in tree.timelines - held_lock if number > known_after)


def _rivals(tree: Tree, branch: Branch) -> set[int]:
    """Return the timelines that went on beside a branch; a former primary's last WAL does not."""
    if not branch.ends:
        return set()
    began = tree.histories[branch.tip].arrived
    outlived = tree.until(branch.tip) - OUTLIVED_SECONDS
    # pgBackRest takes no backup while it sees two primaries.
    backup_dates = [date for timeline, date in tree.backups if timeline == branch.tip]
    since = max(began, outlived, *backup_dates)
    off_branch = [segments for segments in tree.segments if branch.clip(segments) != segments]
    return {segments.timeline for segments in off_branch if segments.until > since}


def restores(tree: Tree, leader: int = 0) -> dict[int, float]:
    """Return the timelines with which the cluster went back in time, and when."""
    strays = choose(tree, leader).strays
    return {
        number: history.arrived
        for number, history in tree.histories.items()
        if history.restored and number not in strays
    }


def choose_at(tree: Tree, moment: float | None, leader: int = 0) -> Choice:
    """Return the cluster's branch of a past moment: a later PITR may have left it."""
    now = choose(tree, leader)
    if moment is None:
        return now
    later = [number for number, date in restores(tree, leader).items() if date >= moment]
    if not later:
        return now
    before_restore = choose(tree.before(min(later)))
    return before_restore._replace(free=now.free)


def followed(tree: Tree, leader: int = 0) -> list[Branch]:
    """Return every branch that the cluster was on: today's first, then those left by a PITR.

    Below a timeline whose history file is lost, the one before it counts too.
    """
    pending = [choose(tree, leader).branch]
    for number in restores(tree, leader):
        before_restore = tree.before(number)
        if before_restore.timelines:
            pending.append(choose(before_restore).branch)
    found = []
    while pending:
        branch = pending.pop(0)
        found.append(branch)
        if not branch.ends:
            earlier = tree.before(branch.tip)
            if earlier.timelines:
                pending.append(choose(earlier).branch)
    return found

"""Decide which branch of a repository's timelines is the cluster's, without reading any file.

The highest timeline may come from a trial promotion, so the primary records in the repository that
it holds the leader lock (docker/monitor/history.py). Without a record the dates decide, or else the
choice stays ambiguous.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate
from typing import NamedTuple

from backup.repository.wal_index import SEGMENT_BYTES, Range

HISTORY = re.compile(r"[0-9A-F]{8}\.history")
RECORD = re.compile(r"([0-9A-F]{8})-([0-9A-F]{8})-([0-9A-F]{8})\.leader")
FORK = re.compile(r"^(\d{1,10})\t([0-9A-F]{1,8}/[0-9A-F]{1,8})", re.MULTILINE)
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
    rows = [(int(parent), lsn(at)) for parent, at in FORK.findall(history)]
    # This is the running minimum, from the last row back to the first.
    ends = list(accumulate((end for _, end in reversed(rows)), min))
    parents = [parent for parent, _ in rows]
    return dict(zip(parents, reversed(ends), strict=True))


class Record(NamedTuple):
    """``timeline`` held the leader lock while the numbers up to ``highest`` were taken."""

    sequence: int
    timeline: int
    highest: int

    @property
    def name(self) -> str:
        """The name of the record's file, which is empty."""
        return "{:08X}-{:08X}-{:08X}.leader".format(*self)


def records(names: Iterable[str]) -> list[Record]:
    """Parse the leader records among these file names, oldest first."""
    found = filter(None, map(RECORD.fullmatch, names))
    return sorted(Record(*(int(part, 16) for part in one.groups())) for one in found)


class Branch(NamedTuple):
    """A timeline, and where each of its ancestors ends."""

    tip: int
    ends: Mapping[int, int]

    def holds(self, timeline: int, position: int) -> bool:
        """Tell whether a backup or a node that ends there can go on along this branch."""
        return timeline == self.tip or position <= self.ends.get(timeline, -1)

    def start(self, timeline: int) -> int | None:
        """Return where one of its timelines begins; None for any other."""
        earlier = [end for parent, end in self.ends.items() if parent < timeline]
        return max(earlier, default=0) if self.holds(timeline, 0) else None

    def timeline_of(self, segment: int) -> int:
        """Return from which timeline a segment is read: at a fork, from the new one."""
        whole = (parent for parent, end in self.ends.items() if segment < end // SEGMENT_BYTES)
        return min(whole, default=self.tip)

    def clip(self, segments: Range) -> Range | None:
        """Return the part of a range that a replay reads."""
        if segments.timeline == self.tip:
            return segments
        last = min(segments.last, self.ends.get(segments.timeline, 0) // SEGMENT_BYTES - 1)
        return segments._replace(last=last) if last >= segments.first else None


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
        described = (number for number, one in self.histories.items() if one.ends)
        saved = (timeline for timeline, _ in self.backups)
        return {*described, *saved, *(one.timeline for one in self.segments)}

    def branch(self, tip: int) -> Branch:
        """Return a timeline's branch, with its ancestors."""
        return Branch(tip, self.histories[tip].ends if tip in self.histories else {})

    def until(self, timeline: int) -> float:
        """Return when a timeline's last file arrived."""
        first = self.histories[timeline].arrived if timeline in self.histories else 0.0
        return max([first, *(one.until for one in self.segments if one.timeline == timeline)])

    def before(self, limit: int) -> Tree:
        """Return the tree without timeline ``limit`` and the later ones."""
        return replace(
            self,
            histories={number: one for number, one in self.histories.items() if number < limit},
            segments=[one for one in self.segments if one.timeline < limit],
            records=[one for one in self.records if one.timeline < limit],
            backups=[one for one in self.backups if one[0] < limit],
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
    present = tree.timelines
    free = 1 + max([1, leader, *present, *tree.histories, *(r.highest for r in tree.records)])
    candidates = _candidates(tree, leader)
    branch = tree.branch(max(candidates))
    if rivals := _rivals(tree, branch) & candidates:
        rivals.add(branch.tip)
        return Choice(tree.branch(max(rivals, key=tree.until)), free, rivals=sorted(rivals))
    return Choice(branch, free, _strays(tree, branch))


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
    leaders = {branch.tip, *(one.timeline for one in tree.records)}
    held = leaders.union(*(tree.branch(one).ends for one in leaders))
    # Before the first record, a timeline may have been the cluster's until a PITR left it.
    unknown = [n for n, one in tree.histories.items() if one.restored and n <= min(leaders)]
    known_from = max(unknown, default=0) if branch.ends else min(leaders)
    return sorted(one for one in tree.timelines - held if one > known_from)


def _rivals(tree: Tree, branch: Branch) -> set[int]:
    """Return the timelines that went on beside a branch; a former primary's last WAL does not."""
    if not branch.ends:
        return set()
    # pgBackRest takes no backup while it sees two primaries.
    saved = (at for timeline, at in tree.backups if timeline == branch.tip)
    since = max(
        tree.histories[branch.tip].arrived, tree.until(branch.tip) - OUTLIVED_SECONDS, *saved
    )
    return {one.timeline for one in tree.segments if branch.clip(one) != one and one.until > since}


def restores(tree: Tree, leader: int = 0) -> dict[int, float]:
    """Return the timelines with which the cluster went back in time, and when."""
    strays = choose(tree, leader).strays
    return {n: one.arrived for n, one in tree.histories.items() if one.restored and n not in strays}


def choose_at(tree: Tree, moment: float | None, leader: int = 0) -> Choice:
    """Return the cluster's branch of a past moment: a later PITR may have left it."""
    now = choose(tree, leader)
    later = [n for n, at in restores(tree, leader).items() if moment is not None and at >= moment]
    if not later:
        return now
    before_restore = choose(tree.before(min(later)))
    return before_restore._replace(free=now.free)


def followed(tree: Tree, leader: int = 0) -> list[Branch]:
    """Return every branch that the cluster was on: today's first, then those left by a PITR.

    Below a timeline whose history file is lost, the one before it counts too.
    """
    past = (tree.before(number) for number in restores(tree, leader))
    found = [choose(tree, leader).branch, *(choose(one).branch for one in past if one.timelines)]
    for branch in found:
        if not branch.ends and (earlier := tree.before(branch.tip)).timelines:
            found.append(choose(earlier).branch)  # the loop visits this one too
    return found

"""The choice of a branch, over random trees of timelines made by a model of a cluster's life."""

import random
from dataclasses import replace

import pytest
from backup import archives, timelines
from backup.timelines import Record, Timeline, Tree
from backup.wal_index import SEGMENT_BYTES, Range


class Life:
    """``path`` is the timeline of each segment that the data are made of, the open one last."""

    def __init__(self, seed):
        self.dice, self.now = random.Random(seed), 0  # noqa: S311
        self.tree, self.path, self.highest = Tree({}, [], []), [1], 1
        self.strays, self.past = set(), {}
        self.record()
        self.write(self.path)
        for event in self.dice.choices([self.failover, self.trial, self.adopted, self.pitr], k=8):
            event()
            self.write(self.path)
            self.past[self.now] = self.path[:-1]

    def write(self, path):
        """Archive a few segments."""
        self.now += 10
        first, count = len(path) - 1, self.dice.randint(1, 4)
        self.tree.segments.append(Range(1, path[-1], first, first + count - 1, self.now, self.now))
        path += [path[-1]] * count

    def fork(self, segment, *, restored=False):
        """Return the path of a new timeline; it may skip numbers."""
        self.highest += self.dice.choice([1, 1, 3])
        self.now += 1
        parent = self.path[segment]
        ends = {**self.tree.branch(parent).ends, parent: segment * SEGMENT_BYTES + self.now}
        self.tree.histories[self.highest] = Timeline(ends, self.now, restored)
        return [*self.path[:segment], self.highest]

    def record(self):
        """As the primary's monitor."""
        self.tree.records.append(Record(len(self.tree.records), self.path[-1], self.highest))

    def failover(self):
        """The former primary may archive beyond the fork."""
        former, self.path = self.path, self.fork(len(self.path) - 1)
        self.record()
        if self.dice.random() < 0.5:
            self.write(former)

    def trial(self):
        """A replica that may be late is promoted by hand, or a copy restored."""
        stray = self.fork(self.dice.randrange(len(self.path)), restored=self.dice.random() < 0.3)
        self.strays.add(self.highest)
        self.write(stray)
        self.record()

    def adopted(self):
        """Promoted by hand, and given the lock afterwards."""
        promoted = self.fork(len(self.path) - 1)
        self.record()
        self.path = promoted
        self.record()

    def pitr(self):
        """Of the cluster."""
        self.path = self.fork(self.dice.randrange(len(self.path)), restored=True)
        self.record()


def replayed(tree, branch):
    """Return the timeline of each segment on a branch."""
    parts = sorted(filter(None, map(branch.clip, tree.segments)), key=lambda one: one.first)
    return [one.timeline for one in parts for _ in range(one.first, one.last + 1)]


@pytest.fixture(scope="module")
def lives():
    """The same each time."""
    return [*map(Life, range(300))]


def test_replay_is_what_the_cluster_wrote(lives):
    """Today, and at each past moment."""
    for life in lives:
        found = timelines.choose(life.tree)

        assert replayed(life.tree, found.branch) == life.path[:-1]
        assert [*map(found.branch.timeline_of, range(len(life.path)))] == life.path
        assert ({*found.strays}, found.rivals, found.free) == (life.strays, (), life.highest + 1)
        for moment, path in life.past.items():
            then = timelines.choose_at(life.tree, moment).branch
            assert replayed(life.tree, then)[: len(path)] == path


def test_no_other_branch_hides_a_gap(lives):
    """Nor makes one."""
    for life in lives:
        _, segments, returned = archives.followed({1: life.tree}, {})
        assert [*archives.gaps(segments, returned)] == []

        last = life.tree.segments[-1]
        stray = Range(1, life.highest + 1, last.last + 1, last.last + 1, life.now, life.now)
        beyond = last._replace(first=last.last + 2, last=last.last + 2)
        tree = replace(
            life.tree,
            segments=[*life.tree.segments, stray, beyond],
            records=[*life.tree.records, Record(99, last.timeline, stray.timeline)],
        )
        assert len([*archives.gaps(*archives.followed({1: tree}, {})[1:])]) == 1


def test_without_records_right_or_undecided(lives):
    """As in a repository of an earlier release; a living primary settles it."""
    decided = 0
    for life in lives:
        tree, ours = replace(life.tree, records=[]), life.path[-1]
        found = timelines.choose(tree)
        decided += not found.rivals

        assert ours in (found.rivals or [found.branch.tip])
        assert replayed(tree, timelines.choose(tree, ours).branch) == life.path[:-1]
    assert decided > len(lives) / 2


def test_failover_that_was_not_recorded_yet():
    """All was lost within seconds of it."""
    life = Life(0)
    life.path = life.fork(len(life.path) - 1)
    life.write(life.path)

    assert replayed(life.tree, timelines.choose(life.tree).branch) == life.path[:-1]

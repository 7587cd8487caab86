"""The detector reports a split brain, and not the cases that only resemble one."""

from __future__ import annotations

import itertools

import pytest

from citadelle.lab.faults.probes import EXAMPLES, Answer, Sample, SplitBrainDetector


def ack(node: str, timeline: int, started: float, ended: float) -> Sample:
    """Return an acknowledged write."""
    return Sample(node, started, ended, Answer.ACKNOWLEDGED, node, timeline)


def detector_with(*samples: Sample) -> SplitBrainDetector:
    """Return a detector that has received these samples."""
    judge = SplitBrainDetector()
    for sample in samples:
        judge.add(sample)
    return judge


OLD = ack("pg1", 1, 0.0, 0.1)
NEW = ack("pg2", 2, 1.0, 1.1)
LATE = ack("pg1", 1, 2.0, 2.1)


def test_failover_is_not_a_split_brain() -> None:
    """A second server that writes later, on a newer timeline, is not a split brain."""
    assert detector_with(OLD, NEW, ack("pg2", 2, 3.0, 3.1)).violation_count == 0


@pytest.mark.parametrize("order", list(itertools.permutations((OLD, NEW, LATE))), ids=str)
def test_old_primary_that_acknowledges_again(order: tuple[Sample, ...]) -> None:
    """The split brain is detected in whatever order the probes report."""
    found = detector_with(*order)

    assert found.violation_count == 1
    assert (found.violations[0].late, found.violations[0].early) == ("pg1", "pg2")


def test_zombie_never_seen_before() -> None:
    """One acknowledgement from the old primary, after the new primary's, is enough."""
    assert detector_with(NEW, LATE).violation_count == 1


def test_same_timeline_on_two_servers() -> None:
    """A promotion always begins a timeline: two writers on one of them are two primaries."""
    assert detector_with(ack("pg1", 1, 0.0, 0.1), ack("pg2", 1, 0.2, 0.3)).violation_count == 1


def test_overlapping_writes_prove_nothing() -> None:
    """The old primary's last write may have been answered before the new one's first."""
    assert detector_with(ack("pg1", 1, 0.0, 1.0), ack("pg2", 2, 0.5, 0.9)).violation_count == 0


def test_primary_that_gets_its_place_back() -> None:
    """A rolling restart brings the first primary back, on a newer timeline."""
    assert detector_with(OLD, NEW, ack("pg1", 3, 2.0, 2.1)).violation_count == 0


def test_one_server_through_several_entrances() -> None:
    """A primary that is reached both directly and through a load balancer counts once."""
    endpoint = Sample("haproxy1", 0.2, 0.3, Answer.ACKNOWLEDGED, "pg1", 1)

    assert detector_with(OLD, endpoint, LATE).violation_count == 0


@pytest.mark.parametrize("outcome", [o for o in Answer if o is not Answer.ACKNOWLEDGED])
def test_zombie_that_commits_nothing(outcome: Answer) -> None:
    """A former primary that answers but acknowledges no write is not a split brain."""
    zombie = Sample("pg1", 2.0, 2.1, outcome, "pg1", 1)

    assert detector_with(OLD, NEW, zombie).violation_count == 0


def test_a_promotion_is_seen() -> None:
    """A promotion shows as another server, or as the same server on a newer timeline."""
    assert detector_with(OLD, NEW).promoted
    assert detector_with(OLD, ack("pg1", 2, 1.0, 1.1)).promoted


def test_one_primary_throughout_is_no_promotion() -> None:
    endpoint = Sample("haproxy1", 0.2, 0.3, Answer.ACKNOWLEDGED, "pg1", 1)

    assert not detector_with(OLD, endpoint, LATE, Sample("pg2", 0.0, 0.1, Answer.REFUSED)).promoted


def test_the_count_of_attempts() -> None:
    found = detector_with(OLD, NEW, Sample("pg3", 0.0, 0.1, Answer.REFUSED))

    assert (found.samples, found.acknowledged) == (3, 2)


def test_the_answers_of_each_probe() -> None:
    """A tally is a snapshot, which later samples do not change."""
    judge = detector_with(OLD, Sample("pg3", 0.0, 0.1, Answer.REFUSED))
    before = judge.tally()
    judge.add(Sample("pg3", 1.0, 1.1, Answer.UNREACHABLE))

    assert judge.tally() - before == {("pg3", Answer.UNREACHABLE): 1}


def test_memory_is_bounded() -> None:
    """Every violation is counted, but only the first few are kept."""
    samples = itertools.chain([NEW], (ack("pg1", 1, 2.0 + n, 2.1 + n) for n in range(500)))
    found = detector_with(*samples)

    assert found.violation_count == 500
    assert len(found.violations) == EXAMPLES
    assert len(found._first_end) == len(found._last_start) == 2


def test_a_violation_can_be_read() -> None:
    assert str(detector_with(NEW, LATE).violations[0]) == (
        "pg1 (timeline 1) a acquitté une écriture commencée 0,900 s après un acquittement de "
        "pg2 (timeline 2)"
    )

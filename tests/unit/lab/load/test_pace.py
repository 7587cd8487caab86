"""Test that the load plan decides when requests are due, however fast the cluster answers."""

from __future__ import annotations

import pytest

from citadelle.lab.load.load_plan import LoadPlan, Pace
from tests.unit.stress_lab import Clock


def test_open_loop_keeps_its_cadence_through_a_stall() -> None:
    """After a stall of an hour, the next request is still the one that was due at its start."""
    clock = Clock()
    pace = Pace(LoadPlan(rate=10), clock)
    clock.now += 3600

    assert [pace.take() for _ in range(3)] == [100.0, 100.1, 100.2]


def test_closed_loop_request_is_due_at_once() -> None:
    """Without a rate, a request is due when its client is free."""
    clock = Clock()
    pace = Pace(LoadPlan(), clock)
    clock.now += 5

    assert pace.take() == 105.0


@pytest.mark.parametrize("plan", [LoadPlan(requests=3), LoadPlan(requests=3, rate=1e6)])
def test_requests_end_the_run(plan: LoadPlan) -> None:
    pace = Pace(plan, Clock(200.0))
    pace.start -= 100  # in an open loop, all of them are due already

    assert [pace.take() is None for _ in range(5)] == [False, False, False, True, True]


def test_last_requests_are_not_cancelled() -> None:
    """A client that finds no request left must not stop the one that runs the last request."""
    clock = Clock()
    pace = Pace(LoadPlan(threads=2, requests=1), clock)
    held = pace.take()

    assert (held, pace.take(), pace.over()) == (100.0, None, False)
    assert (pace.take(), pace.over()) == (None, True)


def test_duration_ends_the_run() -> None:
    clock = Clock()
    pace = Pace(LoadPlan(duration_seconds=10), clock)
    clock.now += 10

    assert (pace.take(), pace.over(), pace.end) == (None, True, 110.0)


def test_stop_ends_the_run_before_its_time() -> None:
    """The first stop sets the end time, and a second one does not move it."""
    clock = Clock()
    pace = Pace(LoadPlan(duration_seconds=10), clock)
    clock.now += 4
    pace.stop()
    clock.now += 4
    pace.stop()

    assert (pace.take(), pace.end) == (None, 104.0)


@pytest.mark.parametrize(
    ("plan", "owed"),
    [(LoadPlan(rate=10), 40), (LoadPlan(rate=10, requests=15), 15), (LoadPlan(), None)],
)
def test_open_loop_counts_unsent_requests_as_due(plan: LoadPlan, owed: int | None) -> None:
    """Requests that a final stall kept from being sent are still counted as due."""
    clock = Clock()
    pace = Pace(plan, clock)
    clock.now += 4
    pace.stop()

    assert pace.due() == owed

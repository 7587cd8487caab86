"""Test that a wait for health lasts as long as a node's replay advances, and no longer."""

from types import SimpleNamespace

import pytest

from citadelle.base import waiting
from citadelle.base.errors import CitadelleError
from citadelle.observe import node_progress

REPLAY = "5 postgres: c: startup recovering 0000000100000000{:08}"


def wait_end_time(monkeypatch, processes):
    """Return when a wait of 90 s ends, for a node that is healthy after an hour."""
    slept = []
    clock = SimpleNamespace(monotonic=lambda: len(slept), sleep=slept.append)
    monkeypatch.setattr(waiting, "time", clock)
    waiting.wait_progressing(
        lambda: f"pg1 arrêté depuis {len(slept)} s" if len(slept) < 3600 else None,
        lambda: node_progress.parse_markers(processes(len(slept))),
        "Sain",
        90,
    )
    return len(slept)


@pytest.mark.parametrize(
    "line",
    [REPLAY, "{} pg_rewind -D x", "{} /usr/bin/postgres --single", "{} postgres: c: startup  "],
)
def test_slow_node_is_waited_for(monkeypatch, line):
    """The node takes forty times the deadline, but keeps making progress."""
    assert wait_end_time(monkeypatch, line.format) == 3600


@pytest.mark.parametrize(
    "processes",
    [
        "7 pg_rewind -D x".format,
        lambda second: f"{second % 5} pg_basebackup",
        "{} postgres: c: startup waiting for 000000010000000000000003".format,
        f"{REPLAY}\n1 postgres: c: walreceiver streaming 0/1".format,
    ],
    ids=["frozen", "fails in a loop", "lacks WAL", "healthy neighbour"],
)
def test_node_that_does_not_advance_is_given_up(monkeypatch, processes):
    """A state message that keeps changing does not count as progress."""
    with pytest.raises(CitadelleError, match="pg1 arrêté"):
        wait_end_time(monkeypatch, processes)

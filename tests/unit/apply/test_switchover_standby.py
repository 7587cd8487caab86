"""Test the wait for a synchronous standby after a switchover."""

from itertools import count
from unittest.mock import Mock

import httpx

from citadelle.apply.switchover import switchover
from citadelle.clients.patroni import Patroni


def test_read_timeout_does_not_abort_the_wait(certified_cluster, monkeypatch):
    """A new primary may be too busy to answer, which must not abort a rolling change."""

    def late(*_):
        raise httpx.ReadTimeout("The read operation timed out")

    monkeypatch.setattr(Patroni, "request", late)

    assert (
        switchover._missing_standby(Patroni(certified_cluster), "pg1", count())
        == "pg1 ne répond pas"
    )


def test_primary_is_woken_a_few_times_once_a_possible_standby_runs():
    """The asynchronous remote replica, which streams all along, does not count."""
    former = {"name": "pg1", "role": "replica", "tags": {"sync_priority": 2}}
    remote = {"name": "pg3", "role": "replica", "tags": {"sync_priority": 0}, "state": "streaming"}
    patroni, wakes = Mock(), count()

    for state, expected in (("starting", 0), ("running", switchover.WAKES)):
        patroni.member_rows.return_value = [former | {"state": state}, remote]
        assert all(switchover._missing_standby(patroni, "pg2", wakes) for _ in range(20))
        assert patroni.wake.call_count == expected

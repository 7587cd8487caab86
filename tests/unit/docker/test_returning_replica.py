"""Test when a replica that was absent is offered for reads again."""

import pytest
from overrides.returning import Checks


def refused(moments, etcd_read):
    """Return the moments of the health checks at which the replica's lag is unknown."""
    checks = Checks()
    return [now for now in moments if not checks.knows_lag(now, etcd_read(now))]


@pytest.mark.parametrize("etcd_read", [lambda now: now, lambda _: 0], ids=["etcd", "no etcd"])
def test_replica_that_was_never_absent_always_serves(etcd_read):
    assert refused(range(100, 200, 2), etcd_read) == []


def test_returning_replica_waits_for_a_later_read_of_etcd():
    assert refused([100, *range(200, 260)], lambda now: now - 1) == [*range(200, 206)]


def test_returning_replica_serves_in_the_end_without_etcd():
    assert refused([100, *range(200, 260)], lambda _: 100) == [*range(200, 231)]


def test_clock_that_is_set_back_keeps_no_replica_out():
    assert refused([5000, 6000, *range(100, 160)], lambda now: now) == [6000]

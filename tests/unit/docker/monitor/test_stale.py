"""Test when a replica is kept from serving reads (docker/monitor/stale.py)."""

import pytest
from failover.keys import read
from monitor import stale

from tests.unit.docker.failover_lab import PREFIX, Etcd


class Primary:
    """A primary whose WAL always advances, and its replica pg2."""

    def __init__(self):
        self.streams, self.transactions, self.position = stale.Streams(), 700, 5000
        self.run(3, writes=True, flushed=lambda position: position)

    def run(self, checks, *, writes, flushed=None):
        """Return the stale replicas; without ``flushed``, pg2 is not connected."""
        for _ in range(checks):
            self.position += 10
            if writes:
                self.transactions += 1
            self.streams.record_writes(self.transactions, self.position)
            self.streams.update(["pg2"], {"pg2": flushed(self.position)} if flushed else {})
        return self.streams.stale


@pytest.mark.parametrize("flushed", [None, lambda _: 5030], ids=["disconnected", "silent"])
def test_replica_is_stale_until_it_receives_again(flushed):
    primary = Primary()

    assert primary.run(stale.STALE_CHECKS - 1, writes=True, flushed=flushed) == []
    assert primary.run(1, writes=True, flushed=flushed) == ["pg2"]
    assert primary.run(1, writes=True, flushed=lambda _: 5040) == []


def test_replica_of_a_quiet_primary_is_stale_only_after_a_write():
    primary = Primary()
    assert primary.run(1000, writes=False) == []

    primary.run(1, writes=True)

    assert primary.run(stale.STALE_CHECKS, writes=False) == ["pg2"]


def test_late_replica_that_still_receives_is_not_stale():
    assert Primary().run(1000, writes=True, flushed=lambda position: 4000 + position // 5) == []


def test_marker_follows_the_verdict_of_the_current_primary(monkeypatch, tmp_path):
    monkeypatch.setattr(stale, "STALE", tmp_path / "stale")
    etcd = Etcd(health_pg1={"stale": ["pg2"]})
    old_keys = read(etcd.call, PREFIX)

    stale.turn("pg3", etcd.call, old_keys)
    assert not stale.STALE.exists()
    stale.turn("pg2", etcd.call, old_keys)
    assert stale.STALE.exists()

    del etcd.rows["leader"]
    stale.turn("pg2", etcd.call, old_keys)
    assert not stale.STALE.exists()

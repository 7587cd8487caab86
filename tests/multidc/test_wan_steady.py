"""Test that a slow, lossy link causes no election, no promotion and no data loss."""

from __future__ import annotations

import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import etcd
from citadelle.lab.wan import emulation, stability
from citadelle.lab.wan.link import Link
from citadelle.model.cluster import Cluster

SLOW = Link(latency_ms=80, jitter_ms=20, loss_percent=2)
# The load runs for this many Patroni leases. `invoke prove.wan` runs longer.
LEASES = 3


@pytest.fixture(autouse=True)
def _rejoined(arena: Cluster) -> None:
    """After an earlier test's cut, the remote member takes some seconds to catch up."""
    etcd.wait_quorum(arena)


def _leader(client):
    return next(member.name for member in client.members() if member.leader)


@pytest.mark.slow
def test_only_elections_are_counted(arena: Cluster) -> None:
    """A member that loses and regains the same leader counts no election; a new leader counts."""
    client, before = etcd.as_root(arena), stability.raft_terms(arena)
    try:
        emulation.cut(arena)
        wait_until(
            lambda: (
                None if client.counter("etcd3", "etcd_server_has_leader") == 0 else "a un leader"
            ),
            "etcd3",
            etcd.QUORUM_SECONDS,
        )
    finally:
        emulation.off(arena)
    etcd.wait_quorum(arena)
    assert stability.raft_terms(arena) == before

    first = _leader(client)
    other = "etcd2" if first == "etcd1" else "etcd1"
    client.move_leader(first, other)
    etcd.wait_quorum(arena)
    after = stability.raft_terms(arena)
    client.move_leader(other, first)
    etcd.wait_quorum(arena)

    assert [stability.difference(before[node], after[node]) for node in arena.etcd] == [1, 1, 1]


def test_remote_member_answers_just_after_a_login(arena: Cluster) -> None:
    """The remote member has not yet received the token that another member issued."""
    try:
        emulation.slow(arena, Link(latency_ms=200))
        answer = etcd.as_root(arena).call("/maintenance/status", {}, ("etcd3",))
    finally:
        emulation.off(arena)

    assert int(answer["raftTerm"]) > 0


@pytest.mark.slow
def test_timers_hold(arena: Cluster) -> None:
    """The timeouts of etcd, Patroni and replication all tolerate the slow link."""
    found = stability.run(arena, SLOW, LEASES * arena.settings.patroni_ttl)
    stability.show(found)

    assert found.problems() == []

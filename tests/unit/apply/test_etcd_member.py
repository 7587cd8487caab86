"""Test that a departing etcd member gives up leadership, and that it alone is then removed."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from citadelle.apply.components import etcd_member
from citadelle.clients.etcd import EtcdError, Member
from tests.unit.factory import CLUSTER

NAMES = ("etcd1", "etcd2", "etcd3", "etcd4")


class Quorum:
    """A fake etcd cluster of four members, of which machines.yml lists three."""

    def __init__(self, leader: str) -> None:
        self.leader = leader
        self.removed: list[object] = []
        self.topology = CLUSTER.topology
        self.refusing: set[str] = set()

    def call(self, path: str, body: dict[str, object], nodes=NAMES) -> dict[str, Any]:
        """Answer as etcd does."""
        if path == "/maintenance/status":
            return {"leader": f"id-{self.leader}"}
        if path == "/cluster/member/remove":
            assert body["ID"] != f"id-{nodes[0]}", "it would stop before it answers"
            if nodes[0] in self.refusing:
                raise EtcdError("etcdserver: unhealthy cluster")
            self.removed.append(body["ID"])
        urls = {name: [etcd_member.peer_url(CLUSTER.topology, name)] for name in NAMES}
        return {"members": [{"ID": f"id-{n}", "name": n, "peerURLs": u} for n, u in urls.items()]}

    def move_leader(self, leader: str, target: str) -> None:
        """Transfer the leadership, which only the current leader may do."""
        assert leader == self.leader
        self.leader = target

    def member(self, node: str) -> Member:
        """Return a member's state."""
        return Member(node, healthy=True, leader=node == self.leader)


def quorum(monkeypatch: pytest.MonkeyPatch, leader: str) -> Quorum:
    """Replace the etcd client with a fake that has this leader."""
    found = Quorum(leader)
    monkeypatch.setattr(etcd_member, "root_client", lambda *_: found)
    return found


@pytest.mark.parametrize(("leader", "then"), [("etcd4", "etcd1"), ("etcd2", "etcd2")])
def test_leader_is_a_member_of_the_inventory(
    monkeypatch: pytest.MonkeyPatch, leader: str, then: str
) -> None:
    """Otherwise a healthy cluster would seem to have no leader."""
    found = quorum(monkeypatch, leader)
    etcd_member.ensure_listed_leader(CLUSTER)

    assert found.leader == then


def test_one_member_is_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    """The member to remove is identified by its unique peer URL."""
    found = quorum(monkeypatch, "etcd1")
    etcd_member.leave(CLUSTER, "etcd4")

    assert found.removed == ["id-etcd4"]


@pytest.mark.parametrize("admitting", ["etcd1", "etcd3", "etcd4"])
def test_one_voter_is_enough(monkeypatch, admitting):
    """The other members may wrongly see a peer as inactive, and keep refusing the removal."""
    found = quorum(monkeypatch, "etcd1")
    found.topology = SimpleNamespace(etcd=NAMES)
    found.refusing = set(NAMES) - {admitting}
    etcd_member.leave(CLUSTER, "etcd2")

    assert found.removed == ["id-etcd2"]

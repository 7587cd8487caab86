"""Test that etcd's leadership moves off the primary's rack and the remote datacentre."""

from __future__ import annotations

import pytest

from citadelle.apply import readiness
from citadelle.apply.nodes import etcd_member
from citadelle.base.progress import Steps
from citadelle.clients.etcd import Etcd
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from tests.laboratory import ETCD
from tests.operator import invoke

pytestmark = pytest.mark.disruptive


def chief(arena: Cluster) -> str:
    """Return the etcd member that leads."""
    return next(m.name for m in Etcd(arena).members() if m.leader)


def fits(arena: Cluster) -> bool:
    """Tell whether it is where it should be, for the primary of this moment."""
    primary, leader = Patroni(arena).leader(), chief(arena)
    assert primary is not None
    return not arena.topology.is_remote(leader) and not arena.topology.share_rack(leader, primary)


@pytest.mark.parametrize("member", ETCD)
def test_wrong_place_is_left_and_the_right_one_kept(arena: Cluster, member: str) -> None:
    """Whoever leads, one healthy member of the preferred datacentre is in another rack."""
    etcd_member.transfer_leadership(arena, member)
    before = fits(arena)
    etcd_member.place_leader(arena, Steps())

    assert fits(arena)
    assert not before or chief(arena) == member


@pytest.mark.slow
@pytest.mark.variant
def test_switchover_takes_it_along(arena: Cluster) -> None:
    """The new primary's rack is the one to leave."""
    readiness.wait_settled(arena)
    primary = Patroni(arena).leader()
    for _ in range(2):  # there and back: one of the two moves the leadership
        readiness.wait_settled(arena)
        assert invoke(arena.home, "switchover").returncode == 0
        assert fits(arena)
    assert Patroni(arena).leader() == primary

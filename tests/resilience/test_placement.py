"""Test that etcd's leadership moves off the primary's rack and the remote datacentre."""

from __future__ import annotations

import pytest

from citadelle.apply.components import etcd_member, readiness
from citadelle.base.progress import Steps
from citadelle.clients.etcd import Etcd
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from tests.laboratory import ETCD
from tests.operator import invoke

pytestmark = pytest.mark.disruptive


def etcd_leader(arena: Cluster) -> str:
    """Return the name of etcd's leader."""
    return next(m.name for m in Etcd(arena).members() if m.leader)


def leader_is_well_placed(arena: Cluster) -> bool:
    """Tell whether etcd's leader is in the preferred datacentre, off the primary's rack."""
    primary, leader = Patroni(arena).leader(), etcd_leader(arena)
    assert primary is not None
    return not arena.topology.is_remote(leader) and not arena.topology.share_rack(leader, primary)


@pytest.mark.parametrize("member", ETCD)
def test_wrong_place_is_left_and_the_right_one_kept(arena: Cluster, member: str) -> None:
    """Whichever member leads, the preferred datacentre has one outside the primary's rack."""
    etcd_member.transfer_leadership(arena, member)
    before = leader_is_well_placed(arena)
    etcd_member.place_leader(arena, Steps())

    assert leader_is_well_placed(arena)
    assert not before or etcd_leader(arena) == member


@pytest.mark.slow
def test_switchover_moves_the_etcd_leader_off_the_new_primary_rack(arena: Cluster) -> None:
    readiness.wait_settled(arena)
    primary = Patroni(arena).leader()
    for _ in range(2):  # there and back: one of the two moves the leadership
        readiness.wait_settled(arena)
        assert invoke(arena.home, "switchover").returncode == 0
        assert leader_is_well_placed(arena)
    assert Patroni(arena).leader() == primary

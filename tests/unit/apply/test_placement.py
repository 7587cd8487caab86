"""Test where etcd's leader should be for each location of the primary."""

from __future__ import annotations

import pytest

from citadelle.clients.etcd import Member
from citadelle.observe.diagnosis import better_etcd_leader as better
from tests.laboratory import ETCD
from tests.unit import factory

# etcd and PostgreSQL each have two nodes in the preferred datacentre and one elsewhere.
TOPOLOGY = factory.topology(etcd3={"datacenter": "dc2"}, pg3={"datacenter": "dc2"})


def members(leader: str, *, silent: tuple[str, ...] = ()) -> list[Member]:
    """Return the members as seen from outside."""
    return [Member(name, name not in silent, name == leader) for name in ETCD]


@pytest.mark.parametrize(
    ("primary", "leader", "expected"),
    [
        ("pg1", "etcd1", "etcd2"),
        ("pg1", "etcd2", None),
        ("pg1", "etcd3", "etcd2"),
        ("pg2", "etcd1", None),
        ("pg2", "etcd2", "etcd1"),
        ("pg2", "etcd3", "etcd1"),
        # The primary is remote: both members of the preferred datacentre fit.
        ("pg3", "etcd1", None),
        ("pg3", "etcd2", None),
        ("pg3", "etcd3", "etcd1"),
    ],
)
def test_etcd_leader_is_placed_by_datacentre_and_rack(
    primary: str, leader: str, expected: str | None
) -> None:
    """The leader should be in the preferred datacentre, and not in the primary's rack."""
    assert better(TOPOLOGY, primary, members(leader)) == expected


def test_silent_member_is_not_asked() -> None:
    """When the better member is down, the leader stays even in the primary's rack."""
    assert better(TOPOLOGY, "pg1", members("etcd1", silent=("etcd2",))) is None


def test_remote_member_is_never_chosen() -> None:
    """A remote leader would slow every write in order to avoid a small risk."""
    sites = {
        "datacenters": ["dc1", "dc2", "dc3"],
        "etcd2": {"datacenter": "dc2"},
        "etcd3": {"datacenter": "dc3"},
    }
    alone = factory.topology(**sites, pg3={"datacenter": "dc2"})

    assert better(alone, "pg1", members("etcd1")) is None


def test_no_move_is_proposed_during_an_election() -> None:
    """An election is in progress."""
    assert better(TOPOLOGY, "pg1", members("")) is None


def test_rack_is_within_a_datacentre() -> None:
    """Racks of the same name in two datacentres are different racks."""
    apart = factory.topology(
        pg1={"datacenter": "dc2", "priority": 10}, pg3={"datacenter": "dc1", "priority": 90}
    )

    assert better(apart, "pg1", members("etcd1")) is None

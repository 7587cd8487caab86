"""Test which traffic crosses the link between sites, and the rules that select it."""

from __future__ import annotations

import re
from ipaddress import IPv4Address

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.lab.wan import cross_site
from citadelle.lab.wan.cross_site import NETWORKS, CrossSitePeers
from citadelle.model.topology import Topology
from tests.laboratory import NODES
from tests.unit import factory

REMOTE = ("etcd3", "pg3", "haproxy2", "pgbouncer2", "backup1", "watch1")
TWO = factory.topology()
THREE = factory.topology(
    datacenters=["dc1", "dc2", "dc3"],
    etcd2={"datacenter": "dc2"},
    etcd3={"datacenter": "dc3"},
    pg3={"datacenter": "dc2"},
    haproxy2={"datacenter": "dc2"},
    pgbouncer2={"datacenter": "dc2"},
)


def peers_by_node(topology: Topology, site: str = "") -> dict[str, set[str]]:
    """Return the peers of each machine at the chosen end."""
    found = cross_site.one_end(topology, cross_site.sites(topology, site))
    return {c.node: set(c.peers) for c in found}


def test_the_remote_alone_is_cut() -> None:
    """By default, the cut applies to the nodes outside the preferred datacentre."""
    assert set(peers_by_node(TWO)) == set(REMOTE)


def test_both_ends_slow_down() -> None:
    """Every node with a peer in the other datacentre delays its packets."""
    found = cross_site.both_ends(TWO, cross_site.sites(TWO))

    assert {c.node for c in found} == set(NODES)


def test_each_pair_of_machines_once_in_each_direction() -> None:
    """A pair that was listed twice would get twice the delay."""
    both = {c.node: c.peers for c in cross_site.both_ends(THREE, cross_site.sites(THREE))}

    for node, peers in both.items():
        assert len(peers) == len(set(peers))
        assert all(node in both[peer] for peer in peers)


def test_same_site_is_untouched() -> None:
    for node, peers in peers_by_node(TWO).items():
        assert not any(TWO.datacenter(peer) == TWO.datacenter(node) for peer in peers)


def test_peers_are_only_nodes_on_a_shared_network() -> None:
    """No flow leads from etcd to a pooler."""
    assert peers_by_node(TWO)["etcd3"] == {"etcd1", "etcd2", "pg1", "pg2"}
    assert peers_by_node(TWO)["pgbouncer2"] == {"haproxy1", "pgbouncer1"}


def test_one_site_of_three() -> None:
    """The witness stays reachable for the preferred datacentre."""
    found = peers_by_node(THREE, "dc2")

    assert set(found) == {"etcd2", "pg3", "haproxy2", "pgbouncer2", "backup1", "watch1"}
    assert {"etcd1", "etcd3"} <= found["etcd2"]


def test_unknown_site_is_refused() -> None:
    """An unknown site is refused, and the error lists the known ones."""
    with pytest.raises(CitadelleError, match=r"« dc9 » inconnu \(dc1, dc2\)"):
        cross_site.sites(TWO, "dc9")


def test_one_datacentre_has_no_line() -> None:
    """The command fails instead of succeeding without any effect."""
    with pytest.raises(CitadelleError, match="pas de lien entre centres"):
        cross_site.sites(factory.topology(**factory.ONE_SITE))


@pytest.mark.parametrize(
    "rules", [cross_site.drop_rules, cross_site.mark_rules, cross_site.class_rules]
)
def test_clients_and_the_host_are_no_peers(rules: object) -> None:
    """The `front` network and the bridges are left out, so operators and clients are not slowed."""
    assert callable(rules)
    peers = cross_site.both_ends(TWO, ("dc2",))
    text = "".join(rules(TWO, found, "by=cut site=") for found in peers)
    seen = {IPv4Address(a) for a in re.findall(r"\d+\.\d+\.\d+\.\d+", text)}

    assert seen
    assert not any(address in TWO.subnets["front"] for address in seen)
    assert all(any(address in TWO.subnets[name] for name in NETWORKS) for address in seen)
    assert not seen & {TWO.gateway_address(name) for name in NETWORKS}


def test_loopback_is_never_slowed() -> None:
    """The gateway speaks to PostgreSQL from the clients' own addresses."""
    text = cross_site.drop_rules(TWO, CrossSitePeers("pg3", ("pg1",)), "by=cut site=")

    assert text.index('iif "lo" accept') < text.index("ip saddr")
    assert text.index('oif "lo" accept') < text.index("ip daddr")

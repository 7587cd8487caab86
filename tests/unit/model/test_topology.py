"""Test the addresses, networks, datacentres and published services of each machine."""

from __future__ import annotations

import dataclasses
from ipaddress import IPv4Address

import pytest

from citadelle.model.topology import (
    ATTACHED,
    NETWORKS,
    Endpoint,
    Topology,
    inventory,
    published_endpoints,
)
from tests.laboratory import HAPROXY, NODES, PG, PGBOUNCER
from tests.unit import factory

TOPOLOGY = factory.topology(SUBNET="172.20.8.0/22", BIND_ADDRESS="192.0.2.7")
PLACES = [(node, net) for node in NODES for net in ATTACHED[node.rstrip("0123456789")]]
ABSENT = [(node, net) for node in NODES for net in NETWORKS if (node, net) not in PLACES]


def test_addresses_are_unique() -> None:
    found = [TOPOLOGY.address(*place) for place in PLACES]
    found += [TOPOLOGY.gateway_address(network) for network in NETWORKS]

    assert len(set(found)) == len(found)


@pytest.mark.parametrize(("node", "network"), PLACES)
def test_address_is_inside_its_network(node: str, network: str) -> None:
    assert TOPOLOGY.address(node, network) in TOPOLOGY.subnets[network]
    assert TOPOLOGY.subnets[network].subnet_of(TOPOLOGY.settings.subnet)


@pytest.mark.parametrize(("node", "network"), ABSENT)
def test_node_has_no_address_elsewhere(node: str, network: str) -> None:
    """A flow that the segmentation forbids cannot even be written."""
    with pytest.raises(KeyError, match=f"{node} is not on network {network}"):
        TOPOLOGY.address(node, network)


@pytest.mark.parametrize(
    ("node", "network", "expected"),
    [
        ("etcd1", "dcs", "172.20.8.11"),
        ("pg3", "dcs", "172.20.8.23"),
        ("pg3", "pg", "172.20.9.23"),
        ("haproxy2", "pool", "172.20.10.32"),
        ("pgbouncer1", "front", "172.20.11.41"),
        ("tools", "pg", "172.20.9.51"),
    ],
)
def test_address_is_stable(node: str, network: str, expected: str) -> None:
    """Certificates, pg_hba.conf and firewalls contain these addresses."""
    assert TOPOLOGY.address(node, network) == IPv4Address(expected)


def test_bridge_is_the_first_address() -> None:
    """A client on the host appears to the cluster with this address."""
    assert TOPOLOGY.gateway_address("front") == IPv4Address("172.20.11.1")


def test_endpoints_are_the_published_ports() -> None:
    lists = (v for name, v in factory.env().items() if name.endswith("_PUBLISHED_PORTS"))
    published = {int(port) for ports in lists for port in ports.split(",")}

    assert {e.port for e in TOPOLOGY.endpoints} == published
    assert {e.host for e in TOPOLOGY.endpoints} == {"192.0.2.7"}


@pytest.mark.parametrize(
    ("service", "nodes"),
    [("rw", HAPROXY), ("ro", HAPROXY), ("admin", HAPROXY), ("pooled", PGBOUNCER)],
)
def test_service_has_two_entrances(service: str, nodes: tuple[str, ...]) -> None:
    """The endpoints are listed in the order in which clients try them."""
    assert tuple(e.node for e in TOPOLOGY.endpoints if e.service == service) == nodes


@pytest.mark.parametrize(
    ("service", "node", "variable"),
    [
        ("rw", "haproxy1", "HAPROXY_RW_PUBLISHED_PORTS"),
        ("ro", "haproxy2", "HAPROXY_RO_PUBLISHED_PORTS"),
        ("admin", "haproxy2", "HAPROXY_ADMIN_PUBLISHED_PORTS"),
        ("pooled", "pgbouncer2", "PGBOUNCER_PUBLISHED_PORTS"),
    ],
)
def test_endpoint_is_found_by_service_and_node(service: str, node: str, variable: str) -> None:
    """The k-th node of a machine has the k-th port of the list."""
    port = factory.env()[variable].split(",")[int(node[-1]) - 1]

    assert TOPOLOGY.endpoint(service, node) == Endpoint(service, node, "192.0.2.7", int(port))


def test_nodes_of_two_machines_have_the_same_port() -> None:
    """The ports do not conflict, since each machine has its own address."""
    line = "  {}: {{address: 192.0.2.{}, datacenter: dc1, nodes: {{{}1: {}, haproxy{}: }}}}\n"
    machines = "datacenters: [dc1]\nmachines:\n"
    machines += line.format("srv1", 1, "etcd", "", 1) + line.format("srv2", 2, "pgbouncer", "", 2)
    found = published_endpoints(TOPOLOGY.settings, inventory.parse(machines))

    assert len({e.port for e in found if e.service == "rw"}) == 1


@pytest.mark.parametrize(("dc", "remote"), [("dc1", False), ("dc2", True)])
def test_remote_means_outside_the_first_datacenter(dc: str, *, remote: bool) -> None:
    """The first datacentre of machines.yml is the preferred one."""
    found = factory.topology(pg3={"datacenter": dc})

    assert (found.datacenter("pg3"), found.is_remote("pg3")) == (dc, remote)


def test_preferred_datacenter_is_the_first() -> None:
    """The order of the list decides, not the name."""
    known = factory.topology()
    swapped = dataclasses.replace(known.inventory, datacenters=("zz", "dc1"))

    assert Topology(known.settings, swapped).preferred_datacenter == "zz"


@pytest.mark.parametrize(
    ("replication", "ranks", "waited"),
    [("asynchrone", [2, 2, 0], 1), ("secours", [2, 2, 1], 1), ("synchrone", [2, 2, 1], 2)],
)
def test_replication_mode_sets_the_synchronous_standbys(
    replication: str, ranks: list[int], waited: int
) -> None:
    """The mode sets each standby's synchronous priority, and how many a commit waits for."""
    found = factory.topology(REMOTE_REPLICATION=replication)

    assert [found.sync_priority(node) for node in PG] == ranks
    assert found.synchronous_nodes == waited


def test_single_datacentre_waits_for_one_standby() -> None:
    """With every PostgreSQL in one datacentre, `synchrone` changes nothing."""
    found = factory.topology(REMOTE_REPLICATION="synchrone", pg3={"datacenter": "dc1"})

    assert found.synchronous_nodes == 1


def test_one_standby_is_enough_when_all_are_remote() -> None:
    """Any standby that confirms a commit is then outside the preferred datacentre."""
    found = factory.topology(
        REMOTE_REPLICATION="synchrone", pg2={"datacenter": "dc2", "priority": 20}
    )

    assert found.synchronous_nodes == 1


def test_priority_is_the_node_s_own() -> None:
    """A priority of zero, which forbids promotion, must not be replaced by a default."""
    assert factory.topology(pg3={"priority": 0}).priority("pg3") == 0


def test_published_everywhere_is_reached_on_loopback() -> None:
    """BIND_ADDRESS=0.0.0.0 is no address to connect to: local clients use 127.0.0.1."""
    found = factory.topology(BIND_ADDRESS="0.0.0.0")  # noqa: S104  # the case under test
    assert {endpoint.host for endpoint in found.endpoints} == {"127.0.0.1"}

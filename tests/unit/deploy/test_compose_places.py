"""Test that ``build/compose.yaml`` places and names each container as the topology says."""

from __future__ import annotations

from ipaddress import ip_network
from typing import Any

import pytest

from citadelle.deploy.delivery import volumes
from citadelle.model.topology import ATTACHED, NETWORKS
from tests.laboratory import CONTAINERS, ETCD, HAPROXY, NODES, PG, PGBOUNCER
from tests.unit.composed import SERVICES, TOPOLOGY, VALUES, composed


def networks(node: str) -> dict[str, Any]:
    """Return the networks of a node, which for a pod are those of its pause container."""
    service = node if node in HAPROXY else f"{node}-net"
    found: dict[str, Any] = SERVICES[service]["networks"]
    return found


@pytest.mark.parametrize("node", NODES)
def test_node_is_on_its_networks_only(node: str) -> None:
    """Each address is the fixed one that the topology gives."""
    kind = node.rstrip("0123456789")
    expected = {net: {"ipv4_address": str(TOPOLOGY.address(node, net))} for net in ATTACHED[kind]}

    assert networks(node) == expected


def test_tools_are_on_their_networks_only() -> None:
    """They have no fixed address, because several may run at once."""
    assert tuple(SERVICES["tools"]["networks"]) == ATTACHED["tools"]


@pytest.mark.parametrize("name", [*ETCD, *PG, *(f"{node}-gw" for node in PG), *PGBOUNCER])
def test_pod_lives_in_its_holder_s_network(name: str) -> None:
    service = SERVICES[name]

    assert service["network_mode"] == f"service:{name.removesuffix('-gw')}-net"
    assert "networks" not in service


@pytest.mark.parametrize("network", NETWORKS)
def test_network_has_its_subnet(network: str) -> None:
    found = composed()["networks"][network]

    assert found["name"] == f"citadelle_{network}"
    (ipam,) = found["ipam"]["config"]
    assert ipam["subnet"] == str(TOPOLOGY.subnets[network])


def test_engine_chooses_no_fixed_address() -> None:
    """Otherwise a node that restarts could find its address taken."""
    (ipam,) = composed()["networks"]["out"]["ipam"]["config"]

    assert TOPOLOGY.address("watch1", "out") not in ip_network(ipam["ip_range"])


@pytest.mark.parametrize("name", [c.name for c in CONTAINERS])
def test_container_has_the_cluster_s_name(name: str) -> None:
    """Otherwise two clusters could not share a machine."""
    assert SERVICES[name]["container_name"] == f"citadelle-{name}"


@pytest.mark.parametrize("name", SERVICES)
def test_container_has_the_cluster_s_labels(name: str) -> None:
    """``invoke destroy`` removes what carries them, and nothing else."""
    labels = SERVICES[name]["labels"]

    assert labels["fr.citadelle.cluster"] == "citadelle"
    assert labels["fr.citadelle.ca"] == VALUES["CA_FINGERPRINT"]


@pytest.mark.parametrize("name", [c.name for c in CONTAINERS])
def test_container_carries_its_own_digest(name: str) -> None:
    """A change of its files replaces this container, and this one alone."""
    assert SERVICES[name]["labels"]["fr.citadelle.config"] == f"empreinte-{name}"


def test_volumes_are_those_delivered() -> None:
    """They are all external, so that no Compose command removes data."""
    expected = {name: {"external": True, "name": f"citadelle_{name}"} for name in volumes(TOPOLOGY)}

    assert composed()["volumes"] == expected


def test_published_ports_are_the_endpoints() -> None:
    """Nothing else is open on the host."""
    ports = [port for service in SERVICES.values() for port in service.get("ports", [])]
    published = sorted(port.rpartition(":")[0] for port in ports)

    assert published == sorted(f"{e.host}:{e.port}" for e in TOPOLOGY.endpoints)

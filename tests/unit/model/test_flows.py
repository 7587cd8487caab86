"""Test that the flow table agrees with the networks and the settings."""

from __future__ import annotations

from ipaddress import ip_address

import pytest

from citadelle.model.network import flows
from citadelle.model.network.flows import FLOWS, Flow, Party
from citadelle.model.settings import FIELDS
from citadelle.model.topology import ATTACHED, NETWORKS
from tests.unit import factory

# Applications are on the published network, and the site's collector is reached by `out`.
REACH = {**ATTACHED, "client": ("front",), "collector": ("out", "pg")}
# The containers that ship logs and backups are outside their pods, on the `out` network.
REACH |= {kind: (*ATTACHED[kind], "out") for kind in ("pg", "backup")}
INSIDE = [
    name
    for name, field in FIELDS.items()
    if field.metadata["kind"].startswith("port/") and field.metadata["kind"] != "port/hôte"
    # Only two monitoring nodes use it.
    if name != "ALERTS_PEER_PORT"
]
TOPOLOGY = factory.topology(ALERT_HEARTBEAT_PORT="8443")


def label(flow: Flow) -> str:
    """Name a flow in pytest's output."""
    return f"{flow.source}-{flow.target}-{flow.port}"


every_flow = pytest.mark.parametrize("flow", FLOWS, ids=label)


@every_flow
def test_both_ends_share_the_network(flow: Flow) -> None:
    """The network segmentation would otherwise block the flow."""
    assert flow.network in REACH[flow.source]
    assert flow.network in REACH[flow.target]


@every_flow
def test_flow_is_encrypted(flow: Flow) -> None:
    assert flow.encryption.startswith(("mTLS ", "TLS ", "HTTPS", "SSH "))


@every_flow
def test_flow_is_proven(flow: Flow) -> None:
    """Every flow is authenticated by a certificate, a key or a password."""
    assert any(proof in flow.proof for proof in ("certificat", "mot de passe", "SCRAM", "clé"))


def test_flows_are_distinct() -> None:
    rows = [(f.source, f.target, f.network, f.port) for f in FLOWS]

    assert len(set(rows)) == len(rows)


def test_every_port_has_a_flow() -> None:
    """A port that no flow needs should not be open, and every flow's port is a setting."""
    assert {flow.port for flow in FLOWS} == set(INSIDE)


@every_flow
def test_flow_is_matched(flow: Flow) -> None:
    """The packet capture finds the row of a connection by its two ends and its port."""
    number = flow.number(TOPOLOGY)

    assert flows.match(TOPOLOGY, flow.network, flow.source, flow.target, number) == flow


@every_flow
def test_no_flow_goes_back(flow: Flow) -> None:
    """A flow matches in reverse only between nodes of the same kind."""
    found = flows.match(TOPOLOGY, flow.network, flow.target, flow.source, flow.number(TOPOLOGY))

    assert found == (flow if flow.source == flow.target else None)


@every_flow
def test_postgres_is_where_its_tls_is_expected(flow: Flow) -> None:
    """The clear-text negotiation is allowed on PostgreSQL's own flows, and on no other."""
    assert flow.postgres == (flow.encryption.startswith(("TLS server", "TLS de bout")))


def test_ports_are_those_of_the_settings() -> None:
    """A packet capture uses these ports to tell the server from the client."""
    assert flows.ports(TOPOLOGY) == {getattr(TOPOLOGY.settings, name.lower()) for name in INSIDE}


@pytest.mark.parametrize("network", NETWORKS)
def test_nodes_are_known_by_their_addresses(network: str) -> None:
    for kind in ("etcd", "pg", "haproxy", "pgbouncer", "backup"):
        if network in ATTACHED[kind]:
            node = TOPOLOGY.of(kind)[-1]
            address = TOPOLOGY.address(node, network)
            assert flows.party(TOPOLOGY, network, address) == Party(node, kind)


@pytest.mark.parametrize(
    ("network", "last", "party"),
    [
        ("dcs", 1, Party("machine", "tools")),
        ("dcs", 200, Party("tools", "tools")),
        ("pg", 1, Party("machine", "tools")),
        ("pg", 11, Party("tools", "tools")),
        ("front", 1, Party("machine", "client")),
        ("front", 200, Party("client", "client")),
        ("pool", 1, Party("machine", "")),
        ("out", 1, Party("machine", "collector")),
        ("out", 50, Party("pg", "pg")),
    ],
)
def test_unknown_address_is_classified_by_its_network(
    network: str, last: int, party: Party
) -> None:
    """An address that belongs to no node is classified by the network that it is on."""
    assert flows.party(TOPOLOGY, network, TOPOLOGY.subnets[network][last]) == party


@pytest.mark.parametrize("network", NETWORKS)
def test_only_clients_and_the_collector_may_be_outside(network: str) -> None:
    """Only applications and the site's collector may have an address outside the cluster."""
    found = flows.party(TOPOLOGY, network, ip_address("192.0.2.1"))

    assert found == Party("192.0.2.1", {"front": "client", "out": "collector"}.get(network, ""))


def test_only_a_second_monitoring_node_opens_ports_between_them() -> None:
    """An upgrade of a site with one node must not take a port that the site may use."""
    pair = factory.topology(watch2={"datacenter": "dc1"}, WATCH_PUBLISHED_PORTS="9443,9444")

    assert flows.published(TOPOLOGY, "watch") == ("WATCH_PORT",)
    assert flows.published(pair, "watch") == ("WATCH_PORT", "ALERTS_PORT", "ALERTS_PEER_PORT")

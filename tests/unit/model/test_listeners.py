"""Test that the listeners agree with the flows, the inventory, the networks and the settings."""

from __future__ import annotations

import pytest

from citadelle.model.network.flows import FLOWS, POSTGRES_PORTS
from citadelle.model.network.listeners import LISTENERS, ClientAuth, Listener, Protocol
from citadelle.model.topology import ATTACHED, NETWORKS
from citadelle.model.topology.certificate_specs import PLANES, TRUSTED, certificates
from citadelle.model.topology.roles import COPY, Role
from tests.laboratory import CONTAINERS
from tests.unit import factory

TOPOLOGY = factory.topology()
ALL = certificates(TOPOLOGY)
# These certificates are used only between a gateway and its Patroni, on the pod's loopback.
INSIDE_A_POD = ("gateway.", "loopback.")
# The log collector belongs to the site, so it is not one of the cluster's listeners.
COLLECTOR, COLLECTOR_PLANE = "collector", "syslog"


def label(listener: Listener) -> str:
    """Name a listener in pytest's output."""
    return listener.name


every_listener = pytest.mark.parametrize("listener", LISTENERS, ids=label)


def _encryption(listener: Listener) -> str:
    """Return the text with which the flow table's encryption must start for this listener."""
    if listener.client_auth is ClientAuth.REQUIRED or listener.accepts:
        return f"mTLS {listener.client_plane}"
    if listener.protocol is Protocol.TLS:
        return "HTTPS"
    return f"TLS {listener.server_plane}" + (" de bout en bout" if listener.end_to_end else "")


def test_every_flow_leads_to_a_door_and_back() -> None:
    """A port that nobody needs should be shut; no test would try a flow without a listener."""
    listeners = [(d.kind, d.network, d.port) for d in LISTENERS]

    assert sorted(listeners) == sorted(
        {(f.target, f.network, f.port) for f in FLOWS if f.target != COLLECTOR}
    )


def test_names_are_distinct() -> None:
    """Results are indexed by the listener's name."""
    assert len({listener.name for listener in LISTENERS}) == len(LISTENERS)


@every_listener
def test_flows_say_the_door_s_encryption(listener: Listener) -> None:
    """The documentation derives from the flow table, so it must match the listeners."""
    flows = [
        f
        for f in FLOWS
        if (f.target, f.network, f.port) == (listener.kind, listener.network, listener.port)
    ]

    assert all(flow.encryption.startswith(_encryption(listener)) for flow in flows)


@every_listener
def test_door_speaks_the_flow_s_protocol(listener: Listener) -> None:
    """PostgreSQL's negotiation comes before TLS at its own ports, and nowhere else."""
    assert (listener.protocol is Protocol.POSTGRES) == (listener.port in POSTGRES_PORTS)


@every_listener
def test_door_is_on_a_network_of_its_node(listener: Listener) -> None:
    assert listener.network in NETWORKS
    assert listener.network in ATTACHED[listener.kind]


@every_listener
def test_planes_exist(listener: Listener) -> None:
    """With a misspelt plane, no certificate would match the listener."""
    assert {listener.server_plane, listener.client_plane or listener.server_plane} <= set(PLANES)


@every_listener
def test_accepted_certificates_are_of_the_client_plane(listener: Listener) -> None:
    """Each accepted name must be a client certificate from the CA that the listener trusts."""
    passing = {c.name for c in ALL if listener.passes(c)}

    assert set(listener.served(TOPOLOGY)) <= passing
    assert passing or listener.client_plane is None


@every_listener
def test_shown_certificates_are_servers_of_the_server_plane(listener: Listener) -> None:
    """Every node's listener has a certificate in the inventory."""
    issued = {c.name for c in ALL if c.plane == listener.server_plane and c.server}

    for place in listener.listen_addresses(TOPOLOGY):
        assert set(listener.server_certificates(TOPOLOGY, place.node)) <= issued


@every_listener
def test_guard_is_delivered_the_client_authority(listener: Listener) -> None:
    """The container that verifies a listener's clients must be given their CA."""
    trusted = TRUSTED[listener.guard]

    assert listener.client_plane is None or listener.client_plane in trusted


def test_every_client_certificate_opens_a_door() -> None:
    """A certificate that no listener accepts is a needless private key."""
    useless = {
        f"{c.plane}/{c.name}" for c in ALL if c.client and not any(d.passes(c) for d in LISTENERS)
    }
    useless -= {f"{c.plane}/{c.name}" for c in ALL if c.plane == COLLECTOR_PLANE}

    assert useless == set()


def test_clients_that_are_served_nothing_are_known() -> None:
    """Where clients are accepted by name, only the pods' internal certificates are unlisted."""
    served = {(d.client_plane, name) for d in LISTENERS for name in d.served(TOPOLOGY)}
    planes = {d.client_plane for d in LISTENERS if d.client_auth is ClientAuth.REQUIRED}
    others = {c.name for c in ALL if c.client and c.plane in planes} - {n for _, n in served}

    others.remove("alerts.watch1")  # it calls its own Alertmanager, over loopback
    assert all(name.startswith(INSIDE_A_POD) for name in others)
    assert len(others) == len([c for c in CONTAINERS if c.role is Role.GATEWAY])


def test_every_server_certificate_is_shown() -> None:
    """The exceptions are the pods' internal ones, the collector's and a restored copy's."""
    shown = {
        (d.server_plane, n)
        for d in LISTENERS
        for p in d.listen_addresses(TOPOLOGY)
        for n in d.server_certificates(TOPOLOGY, p.node)
    }
    unseen = {c.name for c in ALL if c.server and (c.plane, c.name) not in shown} - {
        COLLECTOR,
        COPY,
    }

    assert all(name.startswith(INSIDE_A_POD) for name in unseen)


@every_listener
def test_door_has_a_log(listener: Listener) -> None:
    """A refusal that no container logs would go unnoticed."""
    names = {c.name for c in CONTAINERS}

    for place in listener.listen_addresses(TOPOLOGY):
        assert listener.logging_containers(TOPOLOGY, place.node)
        assert set(listener.logging_containers(TOPOLOGY, place.node)) <= names


def test_every_published_port_is_a_door() -> None:
    """Tests and the audit probe only the listeners, so these must cover the published ports."""
    listen_addresses = {
        (p.host, p.port) for listener in LISTENERS for p in listener.listen_addresses(TOPOLOGY)
    }

    assert {(e.host, e.port) for e in TOPOLOGY.endpoints} <= listen_addresses


@pytest.mark.parametrize("plane", ["dcs-peer", "dcs-client"])
def test_etcd_s_certificates_have_no_common_name(plane: str) -> None:
    """A client's CN would let it log in to etcd without a password."""
    assert {c.common_name for c in ALL if c.plane == plane} == {""}

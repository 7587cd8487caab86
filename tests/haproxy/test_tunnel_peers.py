"""Test that the gateways' tunnel port accepts only a load balancer's certificate.

Certificates for other uses, older versions and other clear-text requests are tested in
tests/security (test_certificates.py, test_protocols.py, test_clear_text.py).
"""

from __future__ import annotations

import contextlib

import pytest

from citadelle.base.workspace import Home
from citadelle.clients import https
from citadelle.model.topology import Topology
from tests.probes import minted, postgres, proxy, tls
from tests.target import HAPROXY, PG

# An external client as a load balancer would announce it, with an address from RFC 5737.
OUTSIDE = proxy.claim("203.0.113.7") + postgres.SSL_REQUEST
# The gateway has `timeout client-hs 5s`, and the rest is a margin for a slow machine.
HANDSHAKE_CUT_SECONDS = 8.0


@pytest.fixture(params=PG)
def pod(request: pytest.FixtureRequest) -> str:
    """Each pod in turn."""
    return str(request.param)


@pytest.fixture
def gateway(topology: Topology, pod: str) -> tuple[str, int]:
    """The address and port on which the pod's gateway listens to the load balancers."""
    return topology.inside(pod, "pg"), topology.settings.gateway_port


@pytest.mark.parametrize("balancer", HAPROXY)
def test_load_balancer_is_accepted(
    home: Home, pod: str, gateway: tuple[str, int], balancer: str
) -> None:
    """This shows that the refusals below do not come from a dead port."""
    context = https.context(home, "tunnel", balancer)
    assert tls.answer(*gateway, OUTSIDE, context, pod) == b"S"


def _answer(home: Home, gateway: tuple[str, int], pod: str, name: str) -> bytes:
    """Announce a client with a tunnel certificate issued to ``name``, and return the answer."""
    pair = minted.issued(home, minted.client("tunnel", name))
    return tls.answer(*gateway, OUTSIDE, minted.context(home, "tunnel", pair), pod)


@pytest.mark.parametrize("name", ["pgbouncer1", "pg1", "haproxy", "haproxy11", "HAPROXY1", ""])
def test_certificate_of_another_name_is_refused(
    home: Home, pod: str, gateway: tuple[str, int], name: str
) -> None:
    """Only the load balancers may announce an address, so the right authority is not enough."""
    assert _answer(home, gateway, pod, name) == b""


def test_minted_certificate_of_a_load_balancer_is_accepted(
    home: Home, pod: str, gateway: tuple[str, int]
) -> None:
    """This shows that the refusals above come from the name alone."""
    assert _answer(home, gateway, pod, HAPROXY[0]) == b"S"


@pytest.mark.parametrize("payload", [postgres.SSL_REQUEST, OUTSIDE])
def test_clear_text_is_refused(gateway: tuple[str, int], payload: bytes) -> None:
    """A client must not be able to use the gateway without the tunnel's TLS."""
    assert tls.answer(*gateway, payload) == b""


@pytest.mark.lengthy
def test_unfinished_handshake_is_cut(topology: Topology) -> None:
    """Unauthenticated peers would otherwise use up a gateway's connection slots."""
    port = topology.settings.gateway_port
    with contextlib.ExitStack() as stack:
        addresses = [topology.inside(pod, "pg") for pod in PG]
        opened = [
            stack.enter_context(https.connection(address, port, HANDSHAKE_CUT_SECONDS))
            for address in addresses
        ]
        assert [client.recv(1) for client in opened] == [b""] * len(PG)

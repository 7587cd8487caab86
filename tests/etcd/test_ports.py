"""Test who is served on etcd's client and peer listeners.

TLS refusals and their alerts are tested in tests/security (test_certificates.py, test_protocols.py,
test_clear_text.py).
"""

from __future__ import annotations

import ssl

import pytest

from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.probes import tls
from tests.probes.containers import Containers
from tests.target import ETCD, needs_etcd_peer

# The `dcs` network has no DNS server, so each name lookup takes etcd five seconds.
LOOKUP_SECONDS = 60.0


def _get(
    topology: Topology,
    port: int,
    context: ssl.SSLContext,
    node: str,
    seconds: float = tls.ANSWER_SECONDS,
) -> str:
    """Request /version, which both listeners serve after TLS, and return the status line."""
    request = f"GET /version HTTP/1.1\r\nHost: {node}\r\nConnection: close\r\n\r\n".encode()
    place = topology.inside(node, "dcs")
    answer = tls.answer(place, port, request, context, node, seconds)
    return answer.decode(errors="replace").partition("\r\n")[0]


@pytest.mark.parametrize("node", ETCD)
def test_client_certificate_is_served(cluster: Cluster, node: str) -> None:
    """This shows that the refusal below does not come from the way the request is made."""
    context = tls.context(cluster.home, "dcs-client", cluster.home.pki / "dcs-client" / "operator")
    port = cluster.settings.etcd_client_port
    assert _get(cluster.topology, port, context, node) == "HTTP/1.1 200 OK"


@needs_etcd_peer
@pytest.mark.parametrize("node", ETCD)
def test_member_is_served_by_another_member(
    container: Containers, topology: Topology, node: str
) -> None:
    own = "/etc/citadelle/tls"
    command = (
        f"curl --silent --http1.1 --max-time 5 --cacert {own}/ca-dcs-peer.crt"
        f" --cert {own}/dcs-peer.crt --key {own}/dcs-peer.key https://%s:%s/version"
    )
    peer = next(other for other in ETCD if other != node)
    port = str(topology.settings.etcd_peer_port)
    assert "etcdcluster" in container(node).check_output(command, peer, port)


def test_stolen_member_certificate_is_useless_elsewhere(cluster: Cluster) -> None:
    """A member's certificate is refused when it comes from another address.

    After the handshake, etcd resolves the certificate's names and closes the connection if none
    gives the caller's address. The client sees an end of file or a reset. A closed port or a
    timeout does not count as a refusal.
    """
    context = tls.context(cluster.home, "dcs-peer", cluster.home.pki / "dcs-peer" / ETCD[-1])
    try:
        port = cluster.settings.etcd_peer_port
        served = _get(cluster.topology, port, context, ETCD[0], LOOKUP_SECONDS)
    except (ConnectionResetError, BrokenPipeError, ssl.SSLEOFError):
        served = ""
    assert served == ""

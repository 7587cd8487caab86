"""Check with a TLS handshake which certificate each listener of a container presents."""

from __future__ import annotations

import ssl
from collections.abc import Iterator

from cryptography.hazmat.primitives.serialization import Encoding

from citadelle.clients import engine, https
from citadelle.clients.postgres import SSL_REQUEST
from citadelle.model.cluster import Cluster
from citadelle.model.network.listeners import LISTENERS, Protocol
from citadelle.model.topology.certificate_specs import certificates
from citadelle.model.topology.roles import Container, Role
from citadelle.pki import chains
from citadelle.pki.site import folder

# This runs inside the pod. A TLS 1.3 server sends its certificate before it asks for the client's.
ON_LOOPBACK = "import ssl, sys; print(ssl.get_server_certificate(('127.0.0.1', sys.argv[1])))"


def outdated_listener(cluster: Cluster, container: Container) -> str | None:
    """Name, in French, a listener that does not present its certificate of build/pki, if any."""
    specs = {(spec.plane, spec.name): spec for spec in certificates(cluster.topology)}
    try:
        for port, plane, name, shown in _handshakes(cluster, container):
            issued, _ = folder.delivered(cluster.home, specs[plane, name])
            if shown != chains.parse(issued)[0].public_bytes(Encoding.DER):
                return f"{container.name} montre l'ancien sur son port {port}"
    except OSError as error:
        return f"{container.name} : {error}"
    return None


def _handshakes(cluster: Cluster, container: Container) -> Iterator[tuple[int, str, str, bytes]]:
    """Yield each port with its certificate's plane and name, and the certificate it presents."""
    topology, node = cluster.topology, container.node
    for listener in LISTENERS:
        if listener.guard is container.role and node in topology.of(listener.kind):
            port = getattr(cluster.settings, listener.port.lower())
            shown = _peer_certificate(
                topology.inside(node, listener.network), port, listener.protocol
            )
            yield port, listener.server_plane, node, shown
    # A loopback listener is queried from a container of its pod that has Python.
    inner = {
        Role.PG: (node, cluster.settings.patroni_rest_port, "rest"),
        Role.ALERTS: (f"{node}-net", cluster.settings.alerts_port, "admin"),
    }
    if container.role in inner:
        beside, port, plane = inner[container.role]
        output = engine.execute(
            topology.container(beside), "python3", "-Ic", ON_LOOPBACK, str(port)
        )
        yield port, plane, f"loopback.{node}", ssl.PEM_cert_to_DER_cert(output.strip())


def _peer_certificate(address: str, port: int, protocol: Protocol) -> bytes:
    # No verification, so that an expired certificate can be read: no data is sent, and the caller
    # compares the certificate byte for byte.
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    with https.connection(address, port, https.TIMEOUT_SECONDS) as raw:
        if protocol is Protocol.POSTGRES:
            raw.sendall(SSL_REQUEST)
            raw.recv(1)
        with tls.wrap_socket(raw) as link:
            return link.getpeercert(binary_form=True) or b""

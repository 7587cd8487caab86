"""Which certificate each listener of a container shows, by a handshake."""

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

# From inside the pod; in TLS 1.3, the server shows its certificate before it asks for one.
ON_LOOPBACK = "import ssl, sys; print(ssl.get_server_certificate(('127.0.0.1', sys.argv[1])))"


def outdated(cluster: Cluster, container: Container) -> str | None:
    """Return, in French, a listener that does not show the certificate of build/pki, if any."""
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
    """Yield each port, the plane and name of its certificate, and the one that it shows."""
    topology, node = cluster.topology, container.node
    for listener in LISTENERS:
        if listener.guard is container.role and node in topology.of(listener.kind):
            port = getattr(cluster.settings, listener.port.lower())
            shown = _shown(topology.inside(node, listener.network), port, listener.protocol)
            yield port, listener.server_plane, node, shown
    # Those of the loopback, each asked from a container of its pod that has Python.
    inner = {
        Role.PG: (node, cluster.settings.patroni_rest_port, "rest"),
        Role.ALERTS: (f"{node}-net", cluster.settings.alerts_port, "admin"),
    }
    if container.role in inner:
        beside, port, plane = inner[container.role]
        said = engine.execute(topology.container(beside), "python3", "-Ic", ON_LOOPBACK, str(port))
        yield port, plane, f"loopback.{node}", ssl.PEM_cert_to_DER_cert(said.strip())


def _shown(address: str, port: int, protocol: Protocol) -> bytes:
    # Nothing is sent, and what is shown is compared byte for byte: even an expired one is read.
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    with https.connection(address, port, https.TIMEOUT_SECONDS) as raw:
        if protocol is Protocol.POSTGRES:
            raw.sendall(SSL_REQUEST)
            raw.recv(1)
        with tls.wrap_socket(raw) as link:
            return link.getpeercert(binary_form=True) or b""

"""Connect to the cluster's listeners to test TLS versions, certificates and cleartext requests."""

from __future__ import annotations

import contextlib
import ssl
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import IPv4Address
from typing import cast

from citadelle.audit.reads import cached, inside, no_answer
from citadelle.base.errors import CitadelleError
from citadelle.clients import https
from citadelle.clients.postgres import SSL_ACCEPTED, SSL_REQUEST
from citadelle.model.cluster import Cluster
from citadelle.model.network.listeners import (
    LISTENERS,
    ClientAuth,
    ListenAddress,
    Listener,
    Protocol,
    listeners_of,
)
from citadelle.model.topology import Endpoint, Topology
from citadelle.pki import trust_file
from citadelle.shared.name_resolution import ENGINE_RESOLVER

# A refusal takes milliseconds, so this timeout is ample.
ANSWER_SECONDS = 4.0
# A TLS alert takes milliseconds; after this long without one, the probe sends a request.
SILENCE_SECONDS = 2.0
# With these errors, a listener has neither accepted nor refused a handshake. Debian 12's Python
# reports a closed connection with the last one.
UNANSWERED = (TimeoutError, ConnectionError, ssl.SSLEOFError, ssl.SSLZeroReturnError)
# This is protocol version 3.0 (PostgreSQL manual, 53.7, message formats).
PROTOCOL = 196608
HTTP_REQUEST = b"GET / HTTP/1.1\r\nHost: audit\r\nConnection: close\r\n\r\n"
TCP_LISTEN = "0A"  # linux/net/tcp_states.h
OPERATOR = "operator"

# A client certificate is identified by its plane and its name.
ClientCert = tuple[str, str]


@dataclass(frozen=True)
class TlsEndpoint:
    """One address of one listener."""

    listener: Listener
    place: ListenAddress

    def __str__(self) -> str:
        place = self.place
        return f"{place.node}, port « {self.listener.name} » ({place.host}:{place.port})"


def endpoints(topology: Topology) -> tuple[TlsEndpoint, ...]:
    """Return every endpoint of the listeners that the operator's machine may reach."""
    found = (listener for listener in listeners_of(topology) if listener.sources is None)
    return tuple(
        TlsEndpoint(listener, place)
        for listener in found
        for place in listener.listen_addresses(topology)
    )


def published_endpoint(point: Endpoint) -> TlsEndpoint:
    """Return the TLS endpoint of a published port."""
    (listener,) = [one for one in LISTENERS if one.service == point.service]
    return TlsEndpoint(listener, ListenAddress(point.node, point.host, point.port))


def mutual(topology: Topology) -> tuple[TlsEndpoint, ...]:
    """Return the endpoints that require a client certificate."""
    return tuple(e for e in endpoints(topology) if e.listener.client_auth is ClientAuth.REQUIRED)


def client_cert(topology: Topology, listener: Listener) -> ClientCert | None:
    """Return a client certificate that a listener accepts, preferably the operator's, or None."""
    served = listener.served(topology)
    if listener.client_plane is None or not served:
        return None
    return listener.client_plane, OPERATOR if OPERATOR in served else served[0]


def context(cluster: Cluster, listener: Listener, shown: ClientCert | None) -> ssl.SSLContext:
    """Return a TLS 1.3 context that trusts a listener's CA and presents the given certificate."""
    tls = https.context(cluster.home, listener.server_plane, None)
    if shown:
        https.present(tls, cluster.home, *shown)
    return tls


@contextlib.contextmanager
def session(endpoint: TlsEndpoint, tls: ssl.SSLContext) -> Iterator[ssl.SSLSocket]:
    """Open a TLS connection, after an SSLRequest if the listener speaks PostgreSQL's protocol.

    Raises:
        OSError: when the listener refuses; a TLS alert is an ssl.SSLError, which is a subclass.
    """
    place = endpoint.place
    with https.connection(place.host, place.port, ANSWER_SECONDS) as raw:
        if endpoint.listener.protocol is Protocol.POSTGRES:
            raw.sendall(SSL_REQUEST)
            if raw.recv(1) != SSL_ACCEPTED:
                raise ConnectionError("TLS refusé à la négociation de PostgreSQL")
        with tls.wrap_socket(
            raw, server_hostname=endpoint.listener.server_name(place.node)
        ) as found:
            yield found


@cached
def negotiated(cluster: Cluster, endpoint: TlsEndpoint) -> tuple[str, str, bytes]:
    """Return the TLS version, the suite and the certificate (DER) that an endpoint negotiates.

    Raises:
        CitadelleError: when the endpoint does not answer.
    """
    tls = context(cluster, endpoint.listener, client_cert(cluster.topology, endpoint.listener))
    try:
        with session(endpoint, tls) as found:
            suite = cast("tuple[str, str, int]", found.cipher())[0]
            return str(found.version()), suite, found.getpeercert(binary_form=True) or b""
    except UNANSWERED as error:
        raise no_answer(str(endpoint), str(error)) from error


def refusal(endpoint: TlsEndpoint, tls: ssl.SSLContext) -> str:
    """Return the TLS alert with which an endpoint refuses, or an empty string if it accepts.

    The server checks a client certificate after the client has finished its handshake (RFC 8446,
    4.4.2), so only a read reveals the alert. Nothing is sent at first, because bytes in flight
    would turn the alert into a TCP reset. A silent server may only be slow, so it must then answer
    a request, or hang up without an alert.

    Raises:
        CitadelleError: when the endpoint neither accepts nor refuses.
    """
    try:
        with session(endpoint, tls) as found:
            if found.version() != "TLSv1.3":  # older versions refuse during the handshake
                return ""
            found.settimeout(SILENCE_SECONDS)
            try:
                found.recv(1)
            except TimeoutError:
                found.settimeout(ANSWER_SECONDS)
                found.sendall(HTTP_REQUEST)
                found.recv(1)
    except UNANSWERED as error:
        raise no_answer(str(endpoint), str(error)) from error
    except ssl.SSLError as error:
        return error.reason or "TLS"
    return ""


def answer_in_clear(cluster: Cluster, endpoint: TlsEndpoint, payload: bytes) -> bytes:
    """Return an endpoint's answer to a cleartext request, or empty bytes if it gives none.

    An SSH tunnel or the engine's proxy also hangs up when nothing listens behind it, so the lack of
    an answer counts only from an endpoint that negotiates TLS.

    Raises:
        CitadelleError: when the endpoint answers neither in clear nor in TLS.
    """
    answer = b""
    with https.connection(endpoint.place.host, endpoint.place.port, ANSWER_SECONDS) as raw:
        try:
            with contextlib.suppress(ConnectionError):
                raw.sendall(payload)
                answer = raw.recv(4096)
        except TimeoutError as error:
            if endpoint.listener.hangs_up:
                raise no_answer(str(endpoint), str(error)) from error
    if not answer:
        negotiated(cluster, endpoint)
    return answer


def startup(user: str, database: str) -> bytes:
    """Return a cleartext StartupMessage, the first packet of a client without TLS."""
    words = f"user\0{user}\0database\0{database}\0\0".encode()
    return struct.pack("!II", 8 + len(words), PROTOCOL) + words


def tls_command(
    cluster: Cluster, endpoint: TlsEndpoint, option: str, shown: ClientCert | None
) -> str:
    """Return the openssl command with which an auditor repeats a handshake."""
    listener, place = endpoint.listener, endpoint.place
    pki = cluster.home.pki.relative_to(cluster.home.path)
    words = [f"openssl s_client -connect {place.host}:{place.port} -servername {place.node}"]
    words += ["-starttls postgres"] if listener.protocol is Protocol.POSTGRES else []
    trusted = trust_file(cluster.home, listener.server_plane).relative_to(cluster.home.path)
    words += [option, f"-CAfile {trusted}"]
    words += ["-partial_chain"] if trusted.stem != "ca" else []
    if shown:
        stem = pki.joinpath(*shown)
        words.append(f"-cert {stem}.crt -key {stem}.key")
    return " ".join(words)


@cached
def listening_ports(cluster: Cluster, name: str) -> frozenset[tuple[str, int]]:
    """Return the listening TCP addresses and ports in a container's network namespace."""
    # A kernel without IPv6 has no second table; one that is there and cannot be read is an error.
    tables = "cat /proc/net/tcp; if [ -e /proc/net/tcp6 ]; then cat /proc/net/tcp6; fi"
    rows = [row.split() for row in inside(cluster, name, "sh", "-e", "-c", tables).splitlines()]
    found = {parse_address(row[1]) for row in rows if row[3] == TCP_LISTEN}
    return frozenset(where for where in found if where[0] != ENGINE_RESOLVER)


def parse_address(text: str) -> tuple[str, int]:
    """Decode a hexadecimal address and port of /proc/net/tcp."""
    address, _, port = text.partition(":")
    if len(address) != 8:  # noqa: PLR2004  # hexadecimal digits of an IPv4 address
        return "IPv6", int(port, 16)
    try:
        # The kernel writes the address in the machine's own byte order: little-endian here.
        return str(IPv4Address(bytes.fromhex(address)[::-1])), int(port, 16)
    except ValueError as error:
        raise CitadelleError(f"/proc/net/tcp illisible : {text}") from error

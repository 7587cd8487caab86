"""Test that each kind of TLS refusal is logged by the refusing component, with the source address.

Where the source port reaches that component unchanged, the tests look for it too, which ties the
log line to this very connection.
"""

from __future__ import annotations

import socket
import ssl
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from citadelle.base.workspace import Home
from citadelle.clients import https
from citadelle.model.cluster import Cluster
from citadelle.model.network.listeners import ListenAddress, Listener, Protocol
from citadelle.model.topology.roles import Role
from tests.probes import logs, minted, tls
from tests.probes.postgres import startup
from tests.security import _matrix, _minted, _tls_hello
from tests.security._matrix import ABSENT_BALANCER, OPEN, for_each_listener, parameter_id
from tests.target import PG, TOPOLOGY

# No listener trusts this certificate's authority for clients.
STRANGER = ("server", PG[0])
OPENSSL_LISTENER = {
    "old version": "SSL handshake failure (error:0A000102:SSL routines::unsupported protocol)",
    "stranger": "SSL client certificate not trusted",
    "nobody": "SSL handshake failure (error:0A0000C7:SSL routines::peer did not return",
    "clear text": "SSL handshake failure (error:0A00009C:SSL routines::http request)",
}
# The message that each kind of component logs for each refusal.
WORDS = {
    Role.ETCD: {
        "old version": "client offered only unsupported versions",
        "stranger": "certificate signed by unknown authority",
        "nobody": "client didn't provide a certificate",
        "clear text": "first record does not look like a TLS handshake",
    },
    Role.GATEWAY: OPENSSL_LISTENER,
    Role.HAPROXY: {key: OPENSSL_LISTENER[key] for key in ("old version", "clear text")},
    Role.PG: {
        "old version": "could not accept SSL connection: unsupported protocol",
        "stranger": "could not accept SSL connection: certificate verify failed",
        "clear text": "pg_hba.conf rejects connection",
    },
    Role.PGBOUNCER: {
        "old version": "TLS handshake error: handshake failed: error:0A000102",
        "stranger": "TLS handshake error: handshake failed: error:0A000086",
        "clear text": "closing because: SSL required",
    },
}
# HAProxy itself closes a clear-text connection, before it chooses a server.
CUT_AT_THE_LISTENER = ("<NOSRV>", " PR ")
# PgBouncer 1.26 takes a client that leaves before its login for a probe, and omits its address.
NAMELESS = [("pgbouncer", "old version"), ("pgbouncer", "stranger")]
SILENT = pytest.mark.xfail(
    raises=AssertionError,  # a missing log line raises another error, and still fails
    reason="PgBouncer 1.26 n'écrit pas l'adresse d'une poignée de main TLS refusée",
)
# pgBackRest's server (2.55) does not log the handshakes that it refuses.
ROWS = [
    pytest.param(listener, kind, marks=[SILENT] if (listener.name, kind) in NAMELESS else [])
    for listener in OPEN
    for kind in WORDS.get(listener.guard, ())
]


def _hello(_: ssl.SSLContext, __: ListenAddress, raw: socket.socket) -> None:
    raw.sendall(_tls_hello.hello(_tls_hello.OLD_SUITES, _tls_hello.TLS_1_1))
    raw.recv(4096)


def _shake(context: ssl.SSLContext, place: ListenAddress, raw: socket.socket) -> None:
    with (
        pytest.raises(ssl.SSLError, match="ALERT"),
        context.wrap_socket(raw, server_hostname=place.node) as connection,
    ):
        connection.recv(1)


def _be_refused(home: Home, listener: Listener, place: ListenAddress, kind: str) -> str:
    """Provoke a TLS refusal, and return the source address as the component logs it."""
    attempt = _hello if kind == "old version" else _shake
    shown = home.pki.joinpath(*STRANGER) if kind == "stranger" else None
    with tls.reached(listener, place) as raw:
        source = _logged_source(raw, listener)
        attempt(_matrix.context(home, listener, shown), place, raw)
    return source


def _send_clear_text(listener: Listener, place: ListenAddress) -> str:
    """Connect without TLS, and return the source address as the component logs it."""
    postgres = listener.protocol is Protocol.POSTGRES
    payload = startup("app_owner", "app") if postgres else b"GET / HTTP/1.1\r\n\r\n"
    with https.connection(place.host, place.port, tls.ANSWER_SECONDS) as raw:
        raw.sendall(payload)
        raw.recv(4096)
        return _logged_source(raw, listener)


def _logged_source(connection: socket.socket, listener: Listener) -> str:
    """Format a source as it is logged: PostgreSQL omits the port, and the others add it.

    The port is unknown if the connection goes through SSH, since the server then opens it.
    """
    address = str(TOPOLOGY.gateway_address(listener.network))
    if listener.guard is Role.PG:
        return address
    port = connection.getsockname()[1] if connection.family == socket.AF_INET else ""
    return f"{address}:{port}"


@pytest.mark.parametrize(("listener", "kind"), ROWS, ids=parameter_id)
def test_refusal_is_logged_with_its_source(cluster: Cluster, listener: Listener, kind: str) -> None:
    place, since = listener.listen_addresses(cluster.topology)[0], datetime.now(UTC)
    where = listener.logging_containers(cluster.topology, place.node)
    words: tuple[str, ...] = (WORDS[listener.guard][kind],)
    if kind == "clear text":
        source = _send_clear_text(listener, place)
        if listener.end_to_end:
            where, words = (place.node,), CUT_AT_THE_LISTENER
    else:
        source = _be_refused(cluster.home, listener, place, kind)
    named_source = () if (listener.name, kind) in NAMELESS else (source,)
    assert source in logs.wait(cluster.topology, where, since, *words, *named_source)


@for_each_listener(lambda listener: listener.name == "rest")
def test_forbidden_name_is_logged(cluster: Cluster, listener: Listener) -> None:
    """The REST guard logs its 403 with the source address and the request."""
    place, since = listener.listen_addresses(cluster.topology)[0], datetime.now(UTC)
    context = _matrix.context(
        cluster.home, listener, cluster.home.pki / "rest" / f"gateway.{place.node}"
    )
    with tls.inside(context, listener, place) as connection:
        connection.sendall(b"GET /config HTTP/1.1\r\nHost: x\r\n\r\n")
        connection.recv(4096)
        source = _logged_source(connection, listener)
    assert "GET /config" in logs.wait(
        cluster.topology,
        listener.logging_containers(cluster.topology, place.node),
        since,
        source,
        " 403 ",
    )


@for_each_listener(lambda listener: listener.name == "tunnel")
def test_cut_name_is_logged(cluster: Cluster, listener: Listener) -> None:
    """The tunnel logs its refusal of a certificate of its own plane that has the wrong name."""
    place, since = listener.listen_addresses(cluster.topology)[0], datetime.now(UTC)
    spec = replace(_minted.accepted_spec(cluster.topology, listener), common_name=ABSENT_BALANCER)
    context = _minted.client_context(cluster.home, listener, minted.issued(cluster.home, spec))
    with tls.inside(context, listener, place) as connection:
        source = _logged_source(connection, listener)
        connection.recv(1)
    assert "<NOSRV>" in logs.wait(
        cluster.topology,
        listener.logging_containers(cluster.topology, place.node),
        since,
        source,
        " PR ",
    )

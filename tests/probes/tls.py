"""Probe a port as a client: send bytes in clear text or over TLS, and report the response."""

from __future__ import annotations

import contextlib
import socket
import ssl
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

from citadelle.base.workspace import Home
from citadelle.clients import https
from citadelle.model.network.listeners import LISTENERS, ListenAddress, Listener, Protocol
from tests.probes import postgres

T = TypeVar("T")
R = TypeVar("R")

# A refusal takes milliseconds, so a connection that stays silent this long counts as open.
ANSWER_SECONDS = 4.0
# A certificate counts as accepted after this long without an alert. A refusal takes a second on a
# busy machine, and no listener closes an idle connection in less than five.
SILENCE_SECONDS = 2.0


def named(name: str) -> Listener:
    """Return the entry of ``LISTENERS`` that has this name."""
    (found,) = [listener for listener in LISTENERS if listener.name == name]
    return found


def context(home: Home, trusted: str, shown: Path | None = None) -> ssl.SSLContext:
    """Return a TLS context that trusts one plane and optionally presents a certificate.

    ``shown`` is the path of the certificate and its key, without the suffix.
    """
    tls = https.context(home, trusted, None)
    if shown is not None:
        https.present(tls, home, shown.parent.name, shown.name)
    return tls


def answer(
    host: str,
    port: int,
    payload: bytes,
    tls: ssl.SSLContext | None = None,
    server_name: str | None = None,
    seconds: float = ANSWER_SECONDS,
) -> bytes:
    """Send bytes (inside TLS if given a context) and return the first answer, empty if closed.

    Raises:
        ssl.SSLError: when TLS itself is refused.
        TimeoutError: when the connection stays open without an answer.
    """
    with (
        https.connection(host, port, seconds) as raw,
        tls.wrap_socket(raw, server_hostname=server_name) if tls else raw as connection,
    ):
        connection.sendall(payload)
        with contextlib.suppress(ConnectionError, ssl.SSLEOFError):
            return connection.recv(4096)
    return b""


@contextlib.contextmanager
def reached(listener: Listener, place: ListenAddress) -> Iterator[socket.socket]:
    """Yield a connected socket that is ready for the TLS handshake."""
    with https.connection(place.host, place.port, ANSWER_SECONDS) as raw:
        if listener.protocol is Protocol.POSTGRES:
            raw.sendall(postgres.SSL_REQUEST)
            assert raw.recv(1) == b"S", f"{listener.name} ({place.node}) ne propose pas TLS"
        yield raw


@contextlib.contextmanager
def inside(
    tls: ssl.SSLContext, listener: Listener, place: ListenAddress
) -> Iterator[ssl.SSLSocket]:
    """Yield a TLS connection whose server certificate was verified against the node's name."""
    with (
        reached(listener, place) as raw,
        tls.wrap_socket(raw, server_hostname=listener.server_name(place.node)) as connection,
    ):
        yield connection


def judgement(
    tls: ssl.SSLContext, listener: Listener, place: ListenAddress, seconds: float = ANSWER_SECONDS
) -> str:
    """Return the TLS alert that refuses the client's certificate (RFC 8446, 6.2), or "".

    The server checks the certificate after the client has finished its handshake (RFC 8446, 4.4.2),
    so only a read shows the result. Nothing is written, because data in flight when the server
    closes would turn the alert into a TCP reset. Any other failure is raised.
    """
    try:
        with inside(tls, listener, place) as connection:
            connection.settimeout(seconds)
            with contextlib.suppress(TimeoutError):
                connection.recv(1)
    except ssl.SSLError as error:
        _, alert, name = (error.reason or "").partition("_ALERT_")
        if not alert:
            raise
        return name
    return ""


def passes(tls: ssl.SSLContext, listener: Listener, place: ListenAddress) -> bool:
    """Tell whether the listener accepts a certificate, that is, sends no alert in time."""
    return not judgement(tls, listener, place, SILENCE_SECONDS)


def at_once(question: Callable[[T], R], items: Iterable[T]) -> dict[T, R]:
    """Call ``question`` on all the items in parallel, since each call may wait for a timeout."""
    asked = tuple(items)
    with ThreadPoolExecutor(len(asked)) as pool:
        return dict(zip(asked, pool.map(question, asked), strict=True))

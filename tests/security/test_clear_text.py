"""Test that each listener reveals nothing to a clear-text client and disconnects it promptly."""

from __future__ import annotations

import contextlib

import pytest

from citadelle.clients import https
from citadelle.model.network.listeners import ListenAddress, Listener, Protocol
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import Role
from tests.probes.postgres import SSL_REQUEST, startup
from tests.probes.tls import ANSWER_SECONDS, SILENCE_SECONDS, at_once
from tests.security._matrix import LISTENERS, OPEN, for_each_listener, parameter_id

pytestmark = pytest.mark.essential

CLEAR = {
    "HTTP": b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
    "startup packet": startup("app_owner", "app"),
    "zeros": bytes(64),
    "ones": b"\xff" * 64,
}
WAITED = (Role.PGBOUNCER, "HTTP")
# These listeners answer with only a PostgreSQL error, SQLSTATE 28000 or 08P01.
SQLSTATE = {
    (Role.PG, "startup packet"): b"\0C28000\0",
    (Role.PGBOUNCER, "startup packet"): b"\0C08P01\0MSSL required\0",
    (Role.PGBOUNCER, "zeros"): b"\0C08P01\0Mbad packet header",
    (Role.PGBOUNCER, "ones"): b"\0C08P01\0Mbad packet header",
}
# Go's HTTP server answers with this explanation.
WHY = b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n"
SPOKEN = SQLSTATE | {
    (role, "HTTP"): WHY for role in (Role.METRICS, Role.DISK, Role.WATCH, Role.ALERTS)
}
DIRECT = [(d, what) for d in OPEN for what in CLEAR if d.hangs_up and (d.guard, what) != WAITED]


def _answer(place: ListenAddress, payload: bytes, seconds: float) -> tuple[bytes, bool]:
    """Send bytes in clear text; return the whole answer, and whether the listener closed.

    A reset counts as a close, and may arrive before connect() returns.
    """
    said = b""
    with (
        contextlib.suppress(ConnectionResetError),
        https.connection(place.host, place.port, ANSWER_SECONDS) as connection,
    ):
        connection.sendall(payload)
        connection.settimeout(seconds)
        try:
            while more := connection.recv(4096):
                said += more
        except TimeoutError:
            return said, False
    return said, True


@pytest.mark.parametrize(("listener", "what"), DIRECT, ids=parameter_id)
def test_clear_text_is_cut(topology: Topology, listener: Listener, what: str) -> None:
    """A clear-text client learns nothing useful, and is disconnected at once.

    HAProxy closes the connection itself, so the clear text never crosses an internal network.
    """
    words = SPOKEN.get((listener.guard, what), b"") if not listener.end_to_end else b""
    for place in listener.listen_addresses(topology):
        said, closed = _answer(place, CLEAR[what], ANSWER_SECONDS)
        assert closed
        assert said == WHY if words == WHY else said[:1] == (b"E" if words else b"")
        assert words in said


@for_each_listener(lambda listener: listener.guard is Role.PGBOUNCER)
def test_http_gets_no_word_from_the_pooler(topology: Topology, listener: Listener) -> None:
    """PgBouncer reads the request as the start of a long packet, and waits for the rest.

    test_flood.py checks that it closes the connection after client_login_timeout.
    """
    listen_addresses = listener.listen_addresses(topology)
    found = at_once(lambda place: _answer(place, CLEAR["HTTP"], SILENCE_SECONDS), listen_addresses)
    assert found == dict.fromkeys(listen_addresses, (b"", False))


@pytest.mark.parametrize(
    "listener",
    [d for d in LISTENERS if d.protocol is Protocol.POSTGRES and d.sources],
    ids=parameter_id,
)
def test_address_that_is_not_a_pooler_s_is_cut(topology: Topology, listener: Listener) -> None:
    """On the network between HAProxy and PgBouncer, other addresses get no answer at all."""
    for place in listener.listen_addresses(topology):
        assert _answer(place, SSL_REQUEST, ANSWER_SECONDS) == (b"", True)

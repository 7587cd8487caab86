"""Test that the listeners on 5000 and 5001 require TLS before anything reaches PostgreSQL.

Other clear-text openings, older versions, other authorities and other accounts are tested in
tests/security (test_clear_text.py, test_protocols.py, test_servers.py, test_passwords.py).
"""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Iterator

import psycopg
import pytest

from citadelle.model.topology import Endpoint, Topology
from tests.haproxy.conftest import Connect
from tests.probes import postgres, proxy, tls
from tests.target import HAPROXY

# HAProxy's inspect-delay is 5 s, and the rest is a margin for a slow machine.
CUT_SECONDS = 8.0
# A client sends one of these openings and never completes it.
UNFINISHED = {
    "silence": b"",
    "half an SSLRequest": postgres.SSL_REQUEST[:4],
    "half a ClientHello": bytes.fromhex("160301020001"),
}
REFUSED = {
    "GSSAPI request": postgres.GSS_REQUEST,
    "SSH": b"SSH-2.0-OpenSSH_10.0\r\n",
    "PROXY v2 of our own": proxy.claim("127.0.0.1") + postgres.SSL_REQUEST,
}


def test_ssl_request_is_answered(entrance: Endpoint) -> None:
    """This shows that the refusals below do not come from a dead port."""
    assert tls.answer(entrance.host, entrance.port, postgres.SSL_REQUEST) == b"S"


@pytest.mark.parametrize("payload", REFUSED.values(), ids=REFUSED)
def test_anything_but_tls_is_cut_without_an_answer(entrance: Endpoint, payload: bytes) -> None:
    """Neither clear-text logins nor attacks in another protocol may reach PostgreSQL."""
    assert tls.answer(entrance.host, entrance.port, payload) == b""


@pytest.fixture(scope="module")
def stalled_clients(
    topology: Topology,
) -> Iterator[dict[tuple[str, str, str], tuple[socket.socket, float]]]:
    """One client for each endpoint and opening, connected together so that the waits overlap."""
    with contextlib.ExitStack() as stack:
        opened = {}
        for service in ("rw", "ro"):
            for node in HAPROXY:
                point = topology.endpoint(service, node)
                for how, payload in UNFINISHED.items():
                    client = socket.create_connection((point.host, point.port), CUT_SECONDS)
                    stack.callback(client.close)
                    client.sendall(payload)
                    opened[service, node, how] = client, time.monotonic() + CUT_SECONDS
        yield opened


@pytest.mark.parametrize("how", UNFINISHED)
@pytest.mark.lengthy
def test_client_that_does_not_finish_is_cut(
    stalled_clients: dict[tuple[str, str, str], tuple[socket.socket, float]],
    entrance: Endpoint,
    how: str,
) -> None:
    """Idle connections would otherwise hold HAProxy's connection slots for ever."""
    client, deadline = stalled_clients[entrance.service, entrance.node, how]
    client.settimeout(max(deadline - time.monotonic(), 0.1))
    assert client.recv(1) == b""


def test_wrong_password_is_refused(open_session: Connect) -> None:
    """HAProxy authenticates nobody, so PostgreSQL must still ask for the password."""
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        open_session(password="not-the-password-at-all")

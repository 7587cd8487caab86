"""Test that docker/pod/cancels.py forwards PgBouncer's cancel requests over TLS.

tests/pgbouncer/test_cancel.py covers the kernel's part, and how the packet filter treats the reply.
"""

from __future__ import annotations

import contextlib
import os
import socket
import ssl
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
from pod import cancels

from citadelle.model.cluster import Cluster

CANCEL = struct.pack("!IIII", 16, 80877102, 71, 0xC0FFEE)
BALANCER = "10.209.66.31"
SECONDS = 5.0


def packet(data: bytes, options: bytes = b"") -> bytes:
    """Return an IPv4 packet (RFC 791, RFC 9293), from port 50412 to port 5001 of a balancer."""
    head = struct.pack("!B15x4s", 0x45, socket.inet_aton(BALANCER))
    segment = struct.pack("!HH8xB7x", 50412, 5001, (5 + len(options) // 4) << 4)
    return head + segment + options + data


def message(*attributes: tuple[int, bytes]) -> bytes:
    """Return a message of the kernel's log (linux/netfilter/nfnetlink_log.h)."""
    body = bytes(4)
    for kind, value in attributes:
        body += struct.pack("=HH", 4 + len(value), kind) + value + bytes(-len(value) % 4)
    return struct.pack("=I12x", 16 + len(body)) + body


@pytest.mark.parametrize("options", [b"", bytes(12), bytes(40)], ids=len)
def test_request_is_read(options: bytes) -> None:
    """The request, its ports, address and servers are found whatever the header's length."""
    logged = message((1, bytes(5)), (10, b"pg1 pg2\0"), (9, packet(CANCEL, options)))

    assert cancels.read(logged) == (CANCEL, 50412, (BALANCER, 5001), ["pg1", "pg2"])


def test_nothing_else_is_sent_on() -> None:
    """Bytes after the request and after the kernel's message are ignored."""
    logged = message((10, b"haproxy\0"), (9, packet(CANCEL + b"more")))
    found = cancels.read(logged + message((10, b"pg1\0")))

    assert (found.data, found.servers) == (CANCEL, ["haproxy"])


def test_each_message_has_a_process_of_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
    """The parent only listens, since the pod's network depends on it.

    A failed fork loses no message.
    """
    monkeypatch.setattr(os, "fork", mock.Mock(side_effect=[BlockingIOError(), 71, 0]))
    kernel, log = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    with kernel, log:
        for word in (b"after a refusal, the parent", b"the child"):
            kernel.send(word)

        assert cancels.next_message(log) == b"the child"


def test_pgbouncer_waits_for_every_server(monkeypatch: pytest.MonkeyPatch) -> None:
    """If told earlier, it could give the session to a client whose query would be cancelled."""
    sent: list[str] = []

    def send(_request: object, server: str, _tls: object) -> None:
        time.sleep(0.1)  # as a server may take its time
        sent.append(server)

    monkeypatch.setattr(cancels, "send", send)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as port:
        port.bind(("127.0.0.1", 0))
        port.settimeout(SECONDS)
        request = cancels.Request(CANCEL, port.getsockname()[1], ("", 0), ["pg1", "pg2"])
        cancels.forward(request, None)
        assert (port.recv(1), sorted(sent)) == (b"", ["pg1", "pg2"])


@pytest.mark.parametrize(("name", "told"), [("pg1", True), ("pg2", False)])
def test_key_is_for_the_server_that_proves_its_name(
    certified_cluster: Cluster, capsys: pytest.CaptureFixture[str], name: str, told: bool
) -> None:
    """Neither the load balancer nor an impostor in its place may see the cancel key."""
    plane = certified_cluster.home.pki / "server"
    client = ssl.create_default_context(cafile=str(plane / "ca.crt"))
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(plane / "pg1.crt", plane / "pg1.key")
    received = b""
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        request = cancels.Request(CANCEL, 0, listener.getsockname(), [name])
        sent = pool.submit(cancels.send, request, name, client)
        with (
            contextlib.suppress(ssl.SSLError),
            listener.accept()[0] as plain,
            server.wrap_socket(plain, server_side=True) as link,
        ):
            received = link.recv(64)
        sent.result()

    assert received == (CANCEL if told else b"")
    assert ("Hostname mismatch" in capsys.readouterr().err) is not told

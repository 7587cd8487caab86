"""Test the TLS parser on real OpenSSL traffic, in addition to the synthetic captures."""

from __future__ import annotations

import contextlib
import ssl
from collections.abc import Iterator

import pytest

from citadelle.base.workspace import Home
from citadelle.lab.wire import tls
from citadelle.lab.wire.tls import RecordParser
from citadelle.model.cluster import Cluster

# This is the usual size of a TCP segment over Ethernet.
SEGMENT = 1448


def walk(first: int, content: bytes, late: bool) -> RecordParser:
    """Feed a whole direction, segment by segment."""
    parser = RecordParser(first, late=late)
    for at in range(0, len(content), SEGMENT):
        parser.feed(content[at : at + SEGMENT])
    parser.finish()
    return parser


def _exchange(home: Home, version: ssl.TLSVersion) -> Iterator[bytes]:
    """Yield all the bytes that a real TLS client sends, then all those of its server."""
    authority = ssl.create_default_context(cafile=str(home.pki / "server" / "ca.crt"))
    contexts = authority, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    stem = home.pki / "server" / "pg1"
    contexts[1].load_cert_chain(stem.with_suffix(".crt"), stem.with_suffix(".key"))
    for context in contexts:
        context.minimum_version = context.maximum_version = version
    pipes = ssl.MemoryBIO(), ssl.MemoryBIO()
    said = [b"", b""]
    ends = (
        contexts[0].wrap_bio(pipes[1], pipes[0], server_hostname="pg1"),
        contexts[1].wrap_bio(pipes[0], pipes[1], server_side=True),
    )
    _handshake(ends, pipes, said)
    for index, end in enumerate(ends):
        end.write(b"SELECT 1" * 9000)
        said[index] += pipes[index].read()
    yield from said


def _handshake(
    ends: tuple[ssl.SSLObject, ssl.SSLObject],
    pipes: tuple[ssl.MemoryBIO, ssl.MemoryBIO],
    said: list[bytes],
) -> None:
    """Complete the handshake between two ends, and record the bytes that each sends."""
    done = {0: False, 1: False}
    while not all(done.values()):
        for index, end in enumerate(ends):
            try:
                end.do_handshake()
                done[index] = True
            except ssl.SSLWantReadError:
                done[index] = False
            words = pipes[index].read()
            said[index] += words
            pipes[index].write(words)


@pytest.mark.parametrize("late", [False, True])
@pytest.mark.parametrize(
    ("version", "name"),
    [(ssl.TLSVersion.TLSv1_3, "TLS 1.3"), (ssl.TLSVersion.TLSv1_2, "TLS 1.2")],
)
def test_real_tls_is_read(
    certified_cluster: Cluster, version: ssl.TLSVersion, name: str, late: bool
) -> None:
    """OpenSSL produces these bytes, with the project's certificates."""
    up, down = _exchange(certified_cluster.home, version)
    asked, answered = walk(tls.CLIENT_HELLO, up, late), walk(tls.SERVER_HELLO, down, late)

    assert (asked.broken, answered.broken) == ("", "")
    assert asked.client is not None
    assert asked.client.sni == "pg1"
    assert answered.server is not None
    assert tls.version_name(answered.server.version) == name
    assert min(asked.records, answered.records) > 5


def _mutual_tls_request(home: Home, plane: str, name: str) -> tuple[RecordParser, RecordParser]:
    """Return both directions of a request to a server that demands a certificate of `rest`.

    As with a real server, the client sends its request before its certificate is verified.
    """
    asking = ssl.create_default_context(cafile=str(home.pki / "rest" / "ca.crt"))
    asking.load_cert_chain(home.pki / plane / f"{name}.crt", home.pki / plane / f"{name}.key")
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_verify_locations(home.pki / "rest" / "ca.crt")
    serving.verify_mode = ssl.CERT_REQUIRED
    serving.load_cert_chain(home.pki / "rest" / "pg1.crt", home.pki / "rest" / "pg1.key")
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = asking.wrap_bio(down, up, server_hostname="pg1")
    server = serving.wrap_bio(up, down, server_side=True)
    said = [b"", b""]
    for index, (end, out) in enumerate(((client, up), (server, down))):
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
        said[index] += (words := out.read())
        out.write(words)
    client.do_handshake()
    client.write(b"GET /primary HTTP/1.1\r\n\r\n")
    said[0] += (words := up.read())
    up.write(words)
    with contextlib.suppress(ssl.SSLError):
        server.do_handshake()
        server.write(b"HTTP/1.1 200 OK\r\n\r\n")
    said[1] += down.read()
    return walk(tls.CLIENT_HELLO, said[0], False), walk(tls.SERVER_HELLO, said[1], False)


@pytest.mark.parametrize(
    ("plane", "name", "answers"),
    [("rest", "operator", True), ("dcs-client", "operator", False)],
    ids=["accepté", "renvoyé"],
)
def test_real_refusal_is_no_answer(
    certified_cluster: Cluster, plane: str, name: str, answers: bool
) -> None:
    """Encrypted handshake messages and alerts must not be counted as application data."""
    asked, answered = _mutual_tls_request(certified_cluster.home, plane, name)

    assert (asked.broken, answered.broken) == ("", "")
    assert asked.data_records == 1
    assert (answered.data_records > 0) == answers

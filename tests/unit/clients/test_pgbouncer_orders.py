"""Test the commands sent to a PgBouncer console, using a scripted socket."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Any

import psycopg
import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import pgbouncer
from citadelle.clients.pgbouncer_batch import BatchConsole, batches
from tests.unit.factory import CLUSTER

Ends = tuple[BatchConsole, socket.socket]
PKT_BUF = 4096


def message(kind: bytes, body: bytes) -> bytes:
    """Return a message of PostgreSQL's protocol."""
    return kind + (len(body) + 4).to_bytes(4) + body


READY = message(b"Z", b"I")
SHOWN = message(b"C", b"SHOW\0") + READY


@pytest.fixture
def console_and_peer() -> Iterator[Ends]:
    """Yield a console, and PgBouncer's end of its connection."""
    here, there = socket.socketpair()
    here.settimeout(0.2)
    with closing(BatchConsole(here, "pgbouncer1")) as console, there:
        yield console, there


def test_pause_that_waits_holds_back_no_other(console_and_peer: Ends) -> None:
    """All the commands are sent before PgBouncer has answered any of them."""
    console, pooler = console_and_peer
    pooler.sendall(SHOWN)

    assert console.run("PAUSE", ["app", "Base-1"]) == []
    sent = (b"PAUSE app\0", b'PAUSE "Base-1"\0', b"SHOW VERSION\0")
    assert pooler.recv(PKT_BUF) == b"".join(message(b"Q", one) for one in sent)


def test_pgbouncer_error_is_returned(console_and_peer: Ends) -> None:
    """PgBouncer's error is returned, even after a late answer to a PAUSE."""
    console, pooler = console_and_peer
    refusal = message(b"E", b"SERROR\0C08P01\0Mno such database: app\0\0")
    pooler.sendall(message(b"C", b"PAUSE\0") + READY + refusal + READY + SHOWN)

    assert console.run("RESUME", ["app"]) == ["no such database: app"]


def test_silence_has_a_limit(console_and_peer: Ends) -> None:
    """The connection is closed, so that a late answer is not taken for the next command's."""
    console, _ = console_and_peer
    with pytest.raises(CitadelleError, match="timed out"):
        console.run("PAUSE", ["app"])
    with pytest.raises(CitadelleError, match="Bad file descriptor"):
        console.run("RESUME", ["app"])


def test_closed_console_is_told(console_and_peer: Ends) -> None:
    console, pooler = console_and_peer
    pooler.shutdown(socket.SHUT_WR)
    with pytest.raises(CitadelleError, match="ne répond plus : connexion fermée"):
        console.run("PAUSE", ["app"])


def test_batches_fit_the_buffer_of_pgbouncer(console_and_peer: Ends) -> None:
    """The test uses the longest possible names, full of quotes that must be doubled."""
    console, pooler = console_and_peer
    names = [str(number).ljust(63, '"') for number in range(500)]
    found = [*batches(names)]

    assert [name for batch in found for name in batch] == names
    for batch in found:
        pooler.sendall(SHOWN)
        console.run("RESUME", batch)
        assert len(pooler.recv(2 * PKT_BUF)) < PKT_BUF


def test_password_is_never_sent_in_clear(console_and_peer: Ends) -> None:
    """Only SCRAM is accepted."""
    console, pooler = console_and_peer
    pooler.sendall(message(b"R", (3).to_bytes(4)))
    with pytest.raises(ConnectionError, match="autre que SCRAM"):
        console.log_in("admin", "secret")

    assert b"secret" not in pooler.recv(PKT_BUF)


@pytest.mark.parametrize(
    "ask",
    [
        lambda console: pgbouncer.databases(CLUSTER.topology, "pgbouncer1", console),
        pgbouncer.paused,
        pgbouncer.logging_in,
        pgbouncer.clients,
        lambda console: pgbouncer.close_idle(console, 0.5),
        pgbouncer.close_port,
    ],
)
def test_console_that_is_gone_is_an_operator_s_error(ask: Callable[[Any], object]) -> None:
    """The operator gets one line instead of psycopg's traceback."""

    class Gone:
        def execute(self, _order: bytes) -> None:
            raise psycopg.OperationalError("server closed the connection\nunexpectedly")

    with pytest.raises(CitadelleError, match=r"ne répond plus : server closed the connection$"):
        ask(Gone())

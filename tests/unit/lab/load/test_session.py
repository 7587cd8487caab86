"""Connections time out, and one that the server has closed is not reused."""

from __future__ import annotations

import logging
import socket
from collections.abc import Generator, Iterator
from typing import Any, cast

import psycopg
import pytest

from citadelle.lab.load import session
from citadelle.lab.load.session import AnswerTimeout, Connection, TimeoutConnection
from tests.unit.stress_lab import LOST


def exchange() -> Generator[str, int, str]:
    """Wait for the server twice, as psycopg's generators do, then return."""
    yield "read"
    yield "read again"
    return "answer"


def bounded(expired: bool) -> Generator[str, int, str]:
    """Return ``exchange`` on a connection whose time-out has or has not expired."""
    kind = session.with_timeout(lambda _since: expired)
    instance = cast(Any, TimeoutConnection._bounded)
    return cast("Generator[str, int, str]", instance(kind, exchange()))


def test_wait_fails_after_the_timeout() -> None:
    """Sending 0 tells the generator that the socket is not ready."""
    waiting = bounded(expired=True)
    next(waiting)

    with pytest.raises(AnswerTimeout, match="pas de réponse"):
        waiting.send(0)


def test_wait_continues_before_the_timeout() -> None:
    """Before the time-out, the connection keeps waiting."""
    waiting = bounded(expired=False)

    assert (next(waiting), waiting.send(0)) == ("read", "read again")


def test_answer_passes_whatever_the_time() -> None:
    """An answer that is ready is read even after the time-out."""
    waiting = bounded(expired=True)
    next(waiting)
    waiting.send(1)

    with pytest.raises(StopIteration) as end:
        waiting.send(1)
    assert end.value.value == "answer"


class Line:
    """A fake libpq connection over a real socket."""

    closed = False

    def __init__(self, end: socket.socket) -> None:
        self.end = end
        self.pgconn = self

    def fileno(self) -> int:
        """Return the socket's file descriptor."""
        return self.end.fileno()

    def consume_input(self) -> None:
        """Read as libpq does: the end of the stream is an error."""
        if not self.end.recv(100):
            raise LOST


@pytest.fixture
def line() -> Iterator[tuple[Connection, socket.socket]]:
    """Yield an idle connection, and the server's end of it."""
    near, far = socket.socketpair()
    with near, far:
        yield cast(Connection, Line(near)), far


def test_idle_connection_is_usable(line: tuple[Connection, socket.socket]) -> None:
    assert session.usable(line[0])


def test_closed_connection_is_not_usable(line: tuple[Connection, socket.socket]) -> None:
    """A connection that the peer has closed is detected before anything is sent."""
    line[1].close()

    assert not session.usable(line[0])


def test_notice_leaves_the_connection_usable(line: tuple[Connection, socket.socket]) -> None:
    """Pending data, such as a notice, leaves the connection usable."""
    line[1].send(b"notice")

    assert session.usable(line[0])


def test_connection_is_unusable_after_a_fatal_error(line: tuple[Connection, socket.socket]) -> None:
    """A connection is unusable once the server has sent a fatal error and closed it."""
    line[1].send(b"FATAL")
    line[1].close()

    assert not session.usable(line[0])


@pytest.mark.parametrize(("pool", "expected"), [("ours", [LOST]), ("another", [])])
def test_refusals_of_our_own_pool_are_counted(pool: str, expected: list[psycopg.Error]) -> None:
    """The pool reports failed connections only in its log, which other pools share."""
    seen: list[Exception] = []
    handler = session._Refusals("ours", seen.append)
    logger = logging.Logger("psycopg.pool")
    logger.addHandler(handler)
    logger.warning("error connecting in %r: %s", pool, LOST)
    logger.warning("nothing of interest in %r", "ours")

    assert seen == expected

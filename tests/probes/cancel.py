"""Cancel a running statement as a driver does."""

from __future__ import annotations

import select
import socket
import struct
from collections.abc import Callable
from typing import Any

import psycopg

Session = psycopg.Connection[Any]

# The statement raises a notice when it starts, and ends by itself if it is not cancelled.
START_SECONDS = 5.0
STATEMENT = b"DO $$ BEGIN RAISE NOTICE 'started'; PERFORM pg_sleep(3); END $$"
CANCELLED = "57014", "canceling statement due to user request"
FINISHED = "", ""
# psql, JDBC and libpq before 17 cancel in clear text. libpq 17 uses TLS if it is asked to.
WAYS: dict[str, Callable[[Session], None]] = {
    "clear": lambda session: session.cancel(),
    "tls": lambda session: session.cancel_safe(timeout=START_SECONDS),
}


def outcome(session: Session, cancel: Callable[[Session], None]) -> tuple[str, str]:
    """Cancel a sleeping statement, and return its SQLSTATE and message (empty if it finished)."""
    started: list[object] = []
    session.add_notice_handler(started.append)
    session.pgconn.send_query(STATEMENT)
    while not started:
        assert select.select([session], [], [], START_SECONDS)[0], "not started"
        session.pgconn.consume_input()
        session.pgconn.is_busy()
    cancel(session)
    result = session.pgconn.get_result()
    while session.pgconn.get_result() is not None:
        continue
    assert result is not None
    fields = (psycopg.pq.DiagnosticField.SQLSTATE, psycopg.pq.DiagnosticField.MESSAGE_PRIMARY)
    sqlstate, message = ((result.error_field(field) or b"").decode() for field in fields)
    return sqlstate, message


def guess(session: Session) -> None:
    """Send a cancel request with the session's real PID and a wrong key."""
    info = session.info
    with socket.create_connection((info.hostaddr, info.port), START_SECONDS) as other:
        other.sendall(struct.pack("!IIII", 16, 80877102, session.pgconn.backend_pid, 1))
        assert other.recv(1) == b""

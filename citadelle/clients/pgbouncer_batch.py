"""Send PAUSE or RESUME for any number of databases on one connection to a pooler's console.

PgBouncer marks a database as paused as soon as it reads the command, and goes on reading while its
answer waits for the transactions in progress (src/admin.c). libpq cannot use that: it awaits each
answer, and its pipeline mode needs the extended protocol, which the console refuses. This module
therefore speaks the protocol itself (PostgreSQL manual, 53.3 and 53.7).
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing
from itertools import islice

from scramp import ScramClient, ScramException

from citadelle.base import call_log
from citadelle.base.errors import CitadelleError
from citadelle.clients import https, pgbouncer
from citadelle.clients.postgres import SSL_ACCEPTED, SSL_REQUEST
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import console_word

# The console disconnects a client whose command it reads in part, or whose answer it cannot write
# at once. So many commands fit in its buffer (pkt_buf, 4096 bytes or more) whatever the names, and
# their answers in its socket, which counts up to 1.3 kB for each and holds at least 45 kB.
BATCH = 24
# A pooler answers a batch in milliseconds.
ANSWER_SECONDS = 10
PROTOCOL = 3 << 16
MECHANISM = "SCRAM-SHA-256"
# The codes of the authentication messages.
ACCEPTED, SASL, SASL_CONTINUE, SASL_FINAL = 0, 10, 11, 12


class BatchConsole:
    """A session on a pooler's console. After a failure it is closed, and every call fails."""

    def __init__(self, link: socket.socket, pooler: str) -> None:
        self._pooler = pooler
        self._link = link
        self._answers = link.makefile("rb")

    def close(self) -> None:
        """End the session; what it has paused stays paused."""
        self._answers.close()
        self._link.close()

    def run(self, verb: str, names: Iterable[str]) -> list[str]:
        """Send a command for each database, and return PgBouncer's error messages.

        Once this returns, a paused database starts no transaction, but some may be running.

        Raises:
            CitadelleError: if the console does not answer.
        """
        with call_log.call("console", f"{self._pooler} {verb}") as logged:
            errors = self._run(verb, names)
            if errors:
                logged.outcome = f"{len(errors)} refus"
        return errors

    def _run(self, verb: str, names: Iterable[str]) -> list[str]:
        errors = []
        try:
            for batch in batches(names):
                # A PAUSE may be answered later, so the answer to SHOW marks the end of the batch.
                commands = b"".join(_command(verb, name) for name in batch)
                self._link.sendall(commands + _message(b"Q", b"SHOW VERSION\0"))
                while (answer := self._read()) != (b"C", b"SHOW\0"):
                    if answer[0] == b"E":
                        errors.append(_error_text(answer[1]))
        except OSError as error:
            self.close()
            raise CitadelleError(f"Une console de PgBouncer ne répond plus : {error}") from None
        return errors

    def log_in(self, user: str, password: str) -> None:
        """Authenticate by SCRAM-SHA-256 (RFC 5802); raise OSError if either side is not proved."""
        startup = f"user\0{user}\0database\0{pgbouncer.CONSOLE}\0\0".encode()
        self._link.sendall(_message(b"", struct.pack("!I", PROTOCOL) + startup))
        self._expect(SASL)
        scram = ScramClient([MECHANISM], user, password)
        first = scram.get_client_first().encode()
        offer = f"{MECHANISM}\0".encode() + struct.pack("!I", len(first)) + first
        self._link.sendall(_message(b"p", offer))
        try:
            scram.set_server_first(self._expect(SASL_CONTINUE).decode())
            self._link.sendall(_message(b"p", scram.get_client_final().encode()))
            scram.set_server_final(self._expect(SASL_FINAL).decode())
        except ScramException:
            raise ConnectionError("le serveur ne connaît pas le mot de passe") from None
        self._expect(ACCEPTED)
        while (answer := self._read())[0] != b"Z":
            if answer[0] == b"E":
                raise ConnectionError(_error_text(answer[1]))

    def _expect(self, code: int) -> bytes:
        kind, body = self._read()
        if kind == b"E":
            raise ConnectionError(_error_text(body))
        if kind != b"R" or int.from_bytes(body[:4]) != code:
            raise ConnectionError("authentification autre que SCRAM-SHA-256")
        return body[4:]

    def _read(self) -> tuple[bytes, bytes]:
        head = self._answers.read(5)
        if not head[4:]:
            raise ConnectionError("connexion fermée")
        return head[:1], self._answers.read(int.from_bytes(head[1:]) - 4)


def console(cluster: Cluster, pooler: str) -> closing[BatchConsole]:
    """Open a console for a ``with`` block. Raise CitadelleError if it does not answer."""
    s, tls = cluster.settings, https.context(cluster.home, "server", None)
    place = pgbouncer.console_address(cluster.topology, pooler)
    address = place["hostaddr"], int(place["port"])
    try:
        with call_log.call("console", f"{pooler} connexion"), ExitStack() as stack:
            raw = stack.enter_context(socket.create_connection(address, ANSWER_SECONDS))
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            raw.sendall(SSL_REQUEST)
            if raw.recv(1) != SSL_ACCEPTED:
                raise ConnectionError("TLS refusé")
            host = cluster.topology.endpoint("pooled", pooler).host
            opened = BatchConsole(tls.wrap_socket(raw, server_hostname=host), pooler)
            stack.callback(opened.close)
            opened.log_in(s.pgbouncer_admin_user, s.pgbouncer_admin_password.reveal())
            stack.pop_all()
    except (OSError, ValueError) as error:
        raise CitadelleError(f"La console de {pooler} ne répond pas : {error}") from None
    return closing(opened)


def batches(names: Iterable[str]) -> Iterator[list[str]]:
    """Split names, in order, into the groups whose commands are sent together."""
    rest = iter(names)
    while batch := [*islice(rest, BATCH)]:
        yield batch


def _command(verb: str, name: str) -> bytes:
    return _message(b"Q", f"{verb} {console_word(name)}\0".encode())


def _message(kind: bytes, body: bytes) -> bytes:
    return kind + struct.pack("!I", len(body) + 4) + body


def _error_text(body: bytes) -> str:
    return "".join(
        part[1:].decode(errors="replace") for part in body.split(b"\0") if part[:1] == b"M"
    )

"""A minimal PostgreSQL client for PgBouncer's Unix socket (PostgreSQL manual, 53.7)."""

from __future__ import annotations

import re
import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from scramp import ScramClient, ScramException

from citadelle.shared.pooler import SOCKET_DIRECTORY

CONFIGURATION = Path("/etc/citadelle/pools.ini")
# Sessions are reopened regularly, since a graceful shutdown also waits for them to end.
SESSION_SECONDS, GAP_SECONDS = 60, 0.5
CONSOLE, LOOKUP = "pgbouncer", "postgres"
USERS = Path("/etc/citadelle/userlist.txt")


class Console:
    """A session; by default on the console, which takes no password from this account."""

    def __init__(
        self,
        connection: socket.socket,
        database: str = CONSOLE,
        user: str = CONSOLE,
        password: str = "",
    ) -> None:
        self._stream = connection.makefile("rwb")
        startup = f"user\0{user}\0database\0{database}\0\0".encode()
        self._send(b"", struct.pack("!I", 3 << 16) + startup)
        replies = self._answer()
        if password:
            self._prove(replies, user, password)
        list(replies)

    def _prove(self, replies: Iterator[tuple[bytes, bytes]], user: str, password: str) -> None:
        """Log in by SCRAM-SHA-256 (RFC 5802); raise OSError if either side is not proved."""

        def request() -> str:
            kind, body = next(replies)
            if kind != b"R":
                raise ConnectionRefusedError
            return body[4:].decode(errors="replace")

        request()
        scram = ScramClient(["SCRAM-SHA-256"], user, password)
        first = scram.get_client_first().encode()
        self._send(b"p", b"SCRAM-SHA-256\0" + struct.pack("!I", len(first)) + first)
        try:
            scram.set_server_first(request())
            self._send(b"p", scram.get_client_final().encode())
            scram.set_server_final(request())
        except ScramException as error:
            raise ConnectionRefusedError(error) from None

    def ask(self, order: str) -> list[dict[str, str]]:
        """Return a command's rows; none if it is refused."""
        self._send(b"Q", order.encode() + b"\0")
        names, rows = [], []
        for kind, body in self._answer():
            rest = body[2:]
            if kind == b"T":
                while rest:
                    name, _, rest = rest.partition(b"\0")
                    names.append(name.decode())
                    rest = rest[18:]
            elif kind == b"D":
                values = []
                while rest:
                    end = 4 + max(int.from_bytes(rest[:4], signed=True), 0)
                    values.append(rest[4:end].decode(errors="replace"))
                    rest = rest[end:]
                rows.append(dict(zip(names, values, strict=True)))
        return rows

    def call(self, function: int, argument: int) -> bytes:
        """Return what a function of PostgreSQL gives for an OID, without running any statement."""
        self._send(b"F", struct.pack("!IhhhiIh", function, 1, 1, 1, 4, argument, 0))
        return b"".join(body for _, body in self._answer())

    def _send(self, kind: bytes, body: bytes) -> None:
        self._stream.write(kind + struct.pack("!I", len(body) + 4) + body)
        self._stream.flush()

    def _answer(self) -> Iterator[tuple[bytes, bytes]]:
        while (head := self._stream.read(5))[4:]:
            body = self._stream.read(int.from_bytes(head[1:]) - 4)
            if head[:1] == b"Z":
                return
            yield head[:1], body
        raise ConnectionResetError


@contextmanager
def connect(port: str, *login: str) -> Iterator[Console]:
    """Open the console, or else a database with this name, user and password."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(f"{SOCKET_DIRECTORY}/.s.PGSQL.{port}")
        yield Console(connection, *login)


def account() -> list[str]:
    """Return the name and password of the lookup role, which come first in the file."""
    line = next(one for one in USERS.read_text(encoding="utf-8").splitlines() if one[:1] == '"')
    return [word.replace('""', '"') for word in re.findall(r'"((?:[^"]|"")*)"', line)]


def quoted(name: str) -> str:
    """Return a database's name as the console reads it."""
    return '"' + name.replace('"', '""') + '"'

"""Run one sanitized PostgreSQL, and send it bytes over TLS, as PgBouncer does."""

import secrets
import select
import socket
import ssl
import struct
import time
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import psycopg

from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import UNLISTED, Confined, Tmpfs, Volume
from citadelle.model.topology.roles import UID, Role
from citadelle.shared.data_paths import DATA, PGDATA
from tests.probes.postgres import PROTOCOL, SSL_REQUEST
from tests.probes.wire_client import message
from tests.sanitizers import _image

START = Path(__file__).with_name("server.sh").read_text()
DATABASES = ("utf8", "latin1", "ascii")
LOOPBACK = "127.0.0.1"
# A session that has received its last byte and has not ended after so long is stuck.
SESSION_SECONDS = 30


class StuckError(Exception):
    """The server did not end a session whose client had finished."""


@dataclass
class Session:
    """What a client sends: the parameters of its start-up packet, then one write after another.

    A write starts a TLS record, which PostgreSQL reads once it has processed the previous ones.
    """

    writes: list[bytes]
    database: str = "utf8"
    parameters: dict[bytes, bytes] = field(default_factory=dict)


def split_messages(stream):
    """Return the type and the body of each message that the server sent."""
    messages = []
    start = 0
    while start < len(stream):
        end = start + 1 + int.from_bytes(stream[start + 1 : start + 5])
        messages.append((stream[start : start + 1], stream[start + 5 : end]))
        start = end
    return messages


def _receive(connection, received):
    """Add what has arrived to ``received``, and tell whether the connection is still open."""
    try:
        data = connection.recv(65536)
    except ssl.SSLWantReadError:
        return True
    except (ConnectionError, ssl.SSLError):
        return False
    received += data
    return bool(data)


def _exchange(connection, writes, seconds):
    """Send the writes while reading, then read until the server closes the connection."""
    deadline = time.monotonic() + seconds
    unsent = [write for write in writes if write]
    received = bytearray()
    connection.setblocking(False)
    while time.monotonic() < deadline:
        readable, writable, _ = select.select([connection], [connection] if unsent else [], [], 1)
        if readable and not _receive(connection, received):
            return bytes(received)
        if not writable:
            continue
        try:
            connection.send(unsent[0])
        except ssl.SSLWantWriteError:
            continue
        except (ConnectionError, ssl.SSLError):
            unsent.clear()
            continue
        del unsent[0]
        if not unsent:
            # Only TCP is closed, because SSLSocket.shutdown would stop decrypting the replies.
            with suppress(OSError):
                socket.socket.shutdown(connection, socket.SHUT_WR)
    raise StuckError(f"The session goes on after {seconds} s, and ends with {received[-300:]}.")


class Server:
    """The running container, which is reached on a port of the loopback address."""

    def __init__(self, name, password):
        self.name = name
        self.password = password
        published = engine.cli.docker("port", name, "5432/tcp")
        self.port = int(published.rpartition(":")[2])
        certificate = engine.execute(name, "cat", f"{PGDATA}/server.crt")
        self.trust = ssl.create_default_context(cadata=certificate)

    def play(self, session, seconds=SESSION_SECONDS):
        """Log in, send the session's writes, and return all the server's messages."""
        parameters = {b"user": b"client", b"database": session.database.encode()}
        parameters |= session.parameters
        names = b"".join(b"%s\0%s\0" % pair for pair in parameters.items()) + b"\0"
        startup = struct.pack("!II", 8 + len(names), PROTOCOL) + names
        writes = [startup, message(b"p", self.password), *session.writes]
        with socket.create_connection((LOOPBACK, self.port), seconds) as plain:
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            plain.sendall(SSL_REQUEST)
            if plain.recv(1) != b"S":
                raise ConnectionError("The server does not start TLS.")
            with self.trust.wrap_socket(plain, server_hostname=LOOPBACK) as connection:
                return split_messages(_exchange(connection, writes, seconds))

    def connect(self):
        """Return an ordinary connection of the same role."""
        login = {"user": "client", "password": self.password, "dbname": "utf8"}
        return psycopg.connect(host=LOOPBACK, port=self.port, autocommit=True, **login)

    def run_sql(self, sql):
        """Run SQL as the superuser."""
        return engine.execute(self.name, "psql", "--dbname=utf8", "-XAt", f"--command={sql}")

    def take_reports(self):
        """Return and delete the sanitizers' reports, once the server has recovered from them."""
        reports = _image.take_reports(self.name)
        _wait_ready(self.name)
        return reports


def _wait_ready(name):
    def starting():
        return engine.execute(name, "sh", "-c", "pg_isready -q || echo starting") or None

    wait_until(starting, "PostgreSQL", 120)


@contextmanager
def running(image):
    """Yield a new server, and remove it with its data."""
    name = f"citadelle-sanitized-{secrets.token_hex(4)}"
    password = secrets.token_hex()
    container = Confined(
        image,
        network="bridge",
        mounts=[Volume("", DATA), Tmpfs("/run/postgresql", UID[Role.PG]), Tmpfs()],
        labels=UNLISTED,
        environment={"PASSWORD": password},
        memory_mb=2048,
        low_priority=True,
        # Half an hour of errors would fill gigabytes.
        logged=False,
        ports=[f"{LOOPBACK}::5432"],
    )
    container.detach(name, "sh", "-c", START, "server.sh", PGDATA)
    try:
        _wait_ready(name)
        yield Server(name, password)
    finally:
        engine.cli.docker("rm", "--force", "--volumes", name)

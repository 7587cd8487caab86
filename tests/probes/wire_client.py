"""A PostgreSQL client that sends chosen protocol messages (PostgreSQL manual, 53.7).

libpq cannot be used for this, because it always sends a Describe.
"""

import base64
import hashlib
import hmac
import secrets
import socket
import ssl
import struct
from dataclasses import dataclass, field

from tests.probes.postgres import SSL_REQUEST, startup

SECONDS = 30


def message(kind, *parts):
    """Encode one protocol message, ending each string with a null byte."""
    body = b"".join(part.encode() + b"\0" if isinstance(part, str) else part for part in parts)
    return kind + struct.pack("!I", len(body) + 4) + body


SYNC, EXECUTE, DESCRIBE_PORTAL = message(b"S"), message(b"E", "", bytes(4)), message(b"D", "P")


def parse(name, text):
    """Return a Parse that leaves the parameters' types to PostgreSQL."""
    return message(b"P", name, text, bytes(2))


def bind(name, values=()):
    """Return a Bind that sends ``bytes`` values in binary and asks for binary results."""
    count = struct.pack("!H", len(values))
    formats = b"".join(struct.pack("!H", isinstance(one, bytes)) for one in values)
    raw = (one if isinstance(one, bytes) else one.encode() for one in values)
    sized = b"".join(struct.pack("!I", len(one)) + one for one in raw)
    return message(b"B", "", name, count, formats, count, sized, struct.pack("!HH", 1, 1))


@dataclass
class Answer:
    """The server's messages up to ReadyForQuery. ``status`` is empty if the connection ended."""

    columns: list = field(default_factory=list)
    parameters: bytes = b""
    rows: list = field(default_factory=list)
    tags: list = field(default_factory=list)
    error: str = ""
    status: str = ""
    # The messages and hints of errors and notices.
    said: list = field(default_factory=list, compare=False)


def _columns(body):
    while body:
        name, _, body = body.partition(b"\0")
        yield name.decode(), int.from_bytes(body[6:10])
        body = body[18:]


def _values(body):
    while body:
        length = int.from_bytes(body[:4], signed=True)
        yield body[4 : 4 + length] if length >= 0 else None
        body = body[4 + max(length, 0) :]


class Client:
    """One connection, to the first host of libpq's parameters."""

    def __init__(self, parameters):
        host, port = (str(parameters[key]).split(",")[0] for key in ("host", "port"))
        self.address, self.key = (host, int(port)), b""
        self.trust = ssl.create_default_context(cafile=parameters["sslrootcert"])
        self.socket = self._connect()
        self.stream = self.socket.makefile("rb")
        options = parameters.get("options", "")
        self.socket.sendall(startup(parameters["user"], parameters["dbname"], options))
        self._log_in(parameters["password"].encode())

    def _connect(self):
        raw = socket.create_connection(self.address, SECONDS)
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        raw.sendall(SSL_REQUEST)
        assert raw.recv(1) == b"S"
        return self.trust.wrap_socket(raw, server_hostname=self.address[0])

    def _log_in(self, password):
        """Authenticate with SCRAM-SHA-256 (RFC 5802)."""
        assert self.read()[0] == b"R"
        first = f"n=,r={secrets.token_hex()}".encode()
        opening = (struct.pack("!I", len(first) + 3), b"n,,", first)
        self.socket.sendall(message(b"p", "SCRAM-SHA-256", *opening))
        challenge = self.read()[1][4:]
        nonce, salt, rounds = (part[2:] for part in challenge.split(b","))
        salted = hashlib.pbkdf2_hmac("sha256", password, base64.b64decode(salt), int(rounds))
        key, last = hmac.digest(salted, b"Client Key", "sha256"), b"c=biws,r=" + nonce
        signed = b",".join((first, challenge, last))
        signature = hmac.digest(hashlib.sha256(key).digest(), signed, "sha256")
        proof = base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True)))
        answer = self.ask(message(b"p", last, b",p=", proof))
        assert answer.status == "I", answer

    def close(self):
        """Close the connection."""
        self.stream.close()
        self.socket.close()

    def read(self):
        """Return the next message's type and body, both empty at the end of the connection."""
        try:
            head = self.stream.read(5)
        except ConnectionResetError:
            head = b""
        return head[:1], self.stream.read(int.from_bytes(head[1:]) - 4) if head else b""

    def ask(self, *messages):
        """Send the messages, and return the next answer."""
        self.socket.sendall(b"".join(messages))
        answer = Answer()
        while (found := self.read())[0] not in (b"Z", b""):
            kind, body = found
            if kind == b"T":
                answer.columns = [*_columns(body[2:])]
            elif kind == b"t":
                answer.parameters = body
            elif kind == b"D":
                answer.rows.append((*_values(body[2:]),))
            elif kind in b"C123":
                answer.tags.append(body[:-1].decode() or kind)
            elif kind == b"K":
                self.key = body
            elif kind in b"EN":
                fields = {one[:1]: one[1:] for one in body.decode().split("\0")}
                answer.said.append(f"{fields['M']} {fields.get('H', '')}")
                answer.error = answer.error or (fields["C"] if kind == b"E" else "")
        answer.status = found[1].decode()
        return answer

    def query(self, text):
        """Run SQL by the simple protocol."""
        return self.ask(message(b"Q", text))

    def prepare(self, name, text):
        """Prepare and describe a statement, as asyncpg, pgx and lib/pq do."""
        return self.ask(parse(name, text), message(b"D", "S" + name), SYNC)

    def execute(self, name, *values, describe=False):
        """Run a prepared statement, by default without a Describe, as caching drivers do."""
        return self.ask(bind(name, values), DESCRIBE_PORTAL * describe, EXECUTE, SYNC)

    def cancelled(self):
        """Start a long statement, cancel it, and return the server's answer."""
        sleep = "DO $$ BEGIN RAISE WARNING 'started'; PERFORM pg_sleep(20); END $$"
        self.socket.sendall(message(b"Q", sleep))
        if self.read()[0] == b"N":
            with self._connect() as other:
                other.sendall(struct.pack("!II", 16, 80877102) + self.key)
                other.recv(1)
        return self.ask()

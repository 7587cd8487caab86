"""Parse one direction of a TCP stream as TLS records, and decode its hello messages.

A record is a type, a version from 3.1 to 3.3, a length and that many bytes (RFC 8446, 5.1 and 5.2).
Nothing else is allowed, except the negotiation that PostgreSQL's protocol puts before the first
record (protocol-flow, "SSL Session Encryption"). The numbers in hello messages and alerts come from
RFC 8446 (4.1, 4.2, 6, B.4), RFC 6066 (server_name) and IANA's TLS registries.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator
from dataclasses import dataclass

HEADER = struct.Struct(">BHH")
CHANGE_CIPHER_SPEC, ALERT, HANDSHAKE, APPLICATION = 20, 21, 22, 23
RECORD_VERSIONS = (0x0301, 0x0302, 0x0303)
# A record holds at most 2^14 bytes of plaintext, plus the overhead of encryption.
LONGEST = 2**14 + 256
LONGEST_RECORD = HEADER.size + LONGEST
RECORD_START = re.compile(rb"(?=[\x14-\x17]\x03[\x01-\x03])")
HALF_START = re.compile(rb"[\x14-\x17](\x03[\x01-\x03]?)?")
# In TLS 1.3, every encrypted record looks like application data and ends with its real type and a
# tag (17 bytes), so these two are recognised by size. A Finished is a header and a hash (SHA-256 or
# SHA-384), and an alert is two bytes. OpenSSL and Go put each handshake message in its own record.
FINISHED_SIZES = (4 + 32 + 17, 4 + 48 + 17)
ALERT_SIZE = 2 + 17
# A stream opened before the capture may start in mid-record. Twice the longest record is enough
# to see one record begin and, unless the capture ends first, another follow it.
LEAD_BYTES = 2 * LONGEST_RECORD
# A hello fits in one record; this bounds the buffer when a peer sends an endless one.
LONGEST_HELLO = 1 << 16

CLIENT_HELLO, SERVER_HELLO = 1, 2
SERVER_NAME, SUPPORTED_VERSIONS = 0, 43
TLS_1_3 = 0x0304
# The random that makes a ServerHello a HelloRetryRequest: SHA-256 of that name (RFC 8446, 4.1.3).
RETRY = bytes.fromhex("cf21ad74e59a6111be1d8c021e65b891c2a211167abb8c5e079e09e2c8a8339c")

VERSIONS = {
    0x0300: "SSL 3.0",
    0x0301: "TLS 1.0",
    0x0302: "TLS 1.1",
    0x0303: "TLS 1.2",
    TLS_1_3: "TLS 1.3",
}
# The suites of TLS 1.3 that encrypt (RFC 8446, B.4): RFC 9150 has others, which do not.
SUITES_1_3 = {
    0x1301: "TLS_AES_128_GCM_SHA256",
    0x1302: "TLS_AES_256_GCM_SHA384",
    0x1303: "TLS_CHACHA20_POLY1305_SHA256",
    0x1304: "TLS_AES_128_CCM_SHA256",
    0x1305: "TLS_AES_128_CCM_8_SHA256",
}
SUITES = {
    **SUITES_1_3,
    0xC02B: "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    0xC02C: "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    0xC02F: "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    0xC030: "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    0xCCA8: "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    0xCCA9: "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    0xC0B4: "TLS_SHA256_SHA256",
    0xC0B5: "TLS_SHA384_SHA384",
}
ALERTS = {
    0: "close_notify",
    10: "unexpected_message",
    20: "bad_record_mac",
    22: "record_overflow",
    40: "handshake_failure",
    42: "bad_certificate",
    43: "unsupported_certificate",
    44: "certificate_revoked",
    45: "certificate_expired",
    46: "certificate_unknown",
    47: "illegal_parameter",
    48: "unknown_ca",
    49: "access_denied",
    50: "decode_error",
    51: "decrypt_error",
    70: "protocol_version",
    71: "insufficient_security",
    80: "internal_error",
    86: "inappropriate_fallback",
    90: "user_canceled",
    109: "missing_extension",
    110: "unsupported_extension",
    112: "unrecognized_name",
    113: "bad_certificate_status_response",
    115: "unknown_psk_identity",
    116: "certificate_required",
    120: "no_application_protocol",
}


class RecordParser:
    """An incremental parser of the TLS records in one direction of a stream.

    ``first`` is the handshake message that must come first (ClientHello or ServerHello), and
    ``preamble`` the bytes that may precede it. ``late`` means that the capture missed the start.

    ``broken`` is empty, or says why the bytes from offset ``broken_at`` on are not TLS.
    ``data_records`` counts the records of application data, without alerts. Encrypted handshake
    records are excluded too when the Finished message is recognised by its size.
    ``truncated`` means that the last record is incomplete. ``skipped`` counts the bytes of a late
    stream before its first recognised record.
    """

    def __init__(self, first: int, preamble: bytes = b"", late: bool = False) -> None:
        self.first, self.preamble, self.late = first, preamble, late
        self.negotiated = False
        self.records = 0
        self.data_records = 0
        self.skipped = 0
        self.broken = ""
        self.broken_at = 0
        self.truncated = False
        self.client: ClientHello | None = None
        self.server: ServerHello | None = None
        self.retried = False
        self.alerts: list[str] = []
        self._stopped = False
        self._started = False
        self._agreed = False
        self._finished = False
        self._at = 0  # the stream offset of the first byte of _held
        self._held = b""
        self._body = 0  # the bytes left to skip in a record of application data
        self._handshake = b""

    def feed(self, data: bytes) -> None:
        """Parse the next bytes."""
        if self._stopped or self.broken:
            return
        size = len(data)
        if self._body >= size:
            self._body -= size
            self._at += size
            return
        self._at += self._body
        self._held += data[self._body :] if self._body else data
        self._body = 0
        if self._started or self._start():
            self._parse_records()

    def gap(self) -> None:
        """Stop parsing, because record boundaries are unknown after missing bytes."""
        self.finish()
        self._stopped = True

    def finish(self) -> None:
        """Check the remaining bytes at the end of the capture, or before a gap."""
        if self._stopped or self.broken:
            return
        if self._started or not self._held:
            self._conclude()
        elif self._start(last=True):
            self._parse_records()
            self._conclude()

    def _conclude(self) -> None:
        """Check the bytes that follow the last complete record."""
        if self.broken:
            return
        self.truncated = bool(self._body or self._held)
        if self._held and not HALF_START.fullmatch(self._held[:3]):
            self._break("octets qui ne commencent pas un enregistrement TLS", 0)

    def _start(self, last: bool = False) -> bool:
        """Skip what may precede the first record; return False while more bytes are needed."""
        if self.preamble and not self.negotiated:
            if self.preamble.startswith(self._held) and self._held != self.preamble and not last:
                return False
            if self._held.startswith(self.preamble):
                self.negotiated = True
                self._skip(len(self.preamble))
                if not self._held:
                    return False
        if self.late and not last and len(self._held) < LEAD_BYTES:
            return False
        if self.late and not self._synchronise():
            return False
        self._started = True
        return True

    def _synchronise(self) -> bool:
        """Find the first offset from which records follow one another to the end."""
        for candidate in RECORD_START.finditer(self._held, 0, LONGEST_RECORD + 3):
            offset = candidate.start()
            whole = _count_records(self._held, offset)
            if whole > 0 or (whole == 0 and offset == 0):
                self.skipped = offset
                self._skip(offset)
                self._agreed = self._held[0] != HANDSHAKE
                return True
        self._break("aucun enregistrement TLS reconnu", 0)
        return False

    def _skip(self, size: int) -> None:
        self._held = self._held[size:]
        self._at += size

    def _break(self, reason: str, offset: int) -> None:
        self.broken, self.broken_at = reason, self._at + offset

    def _parse_records(self) -> None:
        """Consume the buffered records; only the length of application data is examined."""
        held, end, at = self._held, len(self._held), 0
        while end - at >= HEADER.size:
            kind, version, size = HEADER.unpack_from(held, at)
            if not _is_valid_header(kind, version, size):
                self._break("pas un enregistrement TLS", at)
                return
            if kind != APPLICATION:
                if end - at - HEADER.size < size:
                    break
                body = held[at + HEADER.size : at + HEADER.size + size]
                if problem := self._control(kind, body):
                    self._break(problem, at)
                    return
            elif not self._agreed and not self.late:
                self._break("données sans poignée de main TLS", at)
                return
            else:
                self._count_data(size)
            self.records += 1
            at += HEADER.size + size
        self._at += min(at, end)
        self._body, self._held = max(at - end, 0), held[at:]

    def _count_data(self, size: int) -> None:
        """Count a record of application data; restart the count at the first Finished."""
        if size in FINISHED_SIZES and not self._finished:
            self._finished, self.data_records = True, 0
        elif size != ALERT_SIZE:
            self.data_records += 1

    def _control(self, kind: int, body: bytes) -> str:
        """Check a record that is not application data; return its problem, or ""."""
        if kind == ALERT:
            # A clear-text alert has two bytes; encrypted ones (TLS 1.2) are longer.
            if len(body) == 2:  # noqa: PLR2004
                self.alerts.append(alert_name(body[1]))
            return ""
        if kind == CHANGE_CIPHER_SPEC:
            return "" if body == b"\x01" else "ChangeCipherSpec inattendu"
        if self.server is not None and self.server.version == TLS_1_3:
            return "poignée de main en clair après les clés"
        if self._agreed:
            return ""
        self._handshake += body
        try:
            return self._hello()
        except ValueError:
            return "message TLS illisible"

    def _hello(self) -> str:
        """Parse the hello once it is complete; return its problem, or ""."""
        held = self._handshake
        if held and held[0] != self.first:
            # A late stream may begin in the middle of a handshake.
            self._agreed = self.late
            return "" if self.late else "la poignée de main ne commence pas par un « Hello »"
        if len(held) > LONGEST_HELLO:
            return "« Hello » trop long"
        size = 4 + int.from_bytes(held[1:4])
        if len(held) < max(size, 4):
            return ""
        body, self._handshake = held[4:size], held[size:]
        if self.first == CLIENT_HELLO:
            self.client, self._agreed = client_hello(body), True
            return ""
        answer = server_hello(body)
        if answer.retry:
            self.retried = True
            return self._hello() if self._handshake else ""
        self.server, self._agreed = answer, True
        return ""


def _is_valid_header(kind: int, version: int, size: int) -> bool:
    return (
        CHANGE_CIPHER_SPEC <= kind <= APPLICATION and version in RECORD_VERSIONS and size <= LONGEST
    )


def _count_records(data: bytes, at: int) -> int:
    """Count the complete records from ``at`` to the end; return -1 if anything else is there."""
    whole = 0
    while len(data) - at >= HEADER.size:
        kind, version, size = HEADER.unpack_from(data, at)
        if not _is_valid_header(kind, version, size):
            return -1
        at += HEADER.size + size
        whole += at <= len(data)
    rest = data[at : at + 3]
    return -1 if rest and not HALF_START.fullmatch(rest) else whole


@dataclass(frozen=True)
class ClientHello:
    """The client's offer; ``sni`` is empty when it names no server."""

    sni: str
    versions: tuple[int, ...]
    suites: tuple[int, ...]


@dataclass(frozen=True)
class ServerHello:
    """The server's choice; ``retry`` is true for a HelloRetryRequest."""

    version: int
    suite: int
    retry: bool


def version_name(number: int) -> str:
    """Return a version's name, such as ``TLS 1.3``, or its number in hexadecimal if unknown."""
    return VERSIONS.get(number, f"0x{number:04x}")


def suite_name(number: int) -> str:
    """Return IANA's name of a cipher suite, hexadecimal when it is not a common one."""
    return SUITES.get(number, f"0x{number:04x}")


def alert_name(number: int) -> str:
    """Return the RFC's name of an alert, its number when unknown."""
    return ALERTS.get(number, f"alerte {number}")


class _Cursor:
    """A cursor that reads the fields of a hello message in order."""

    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0

    def take(self, size: int) -> bytes:
        """Return the next ``size`` bytes; raise ValueError if fewer remain."""
        self.at += size
        if self.at > len(self.data):
            raise ValueError("message TLS trop court")
        return self.data[self.at - size : self.at]

    def vector(self, prefix: int) -> bytes:
        """Return a variable-length field whose length is in the next ``prefix`` bytes."""
        return self.take(int.from_bytes(self.take(prefix)))

    def extensions(self) -> Iterator[tuple[int, bytes]]:
        """Yield the type and value of each extension; the whole block is optional."""
        if self.at == len(self.data):
            return
        block = _Cursor(self.vector(2))
        while block.at < len(block.data):
            yield int.from_bytes(block.take(2)), block.vector(2)


def client_hello(body: bytes) -> ClientHello:
    """Parse the body of a ClientHello; raise ValueError if it is malformed."""
    message = _Cursor(body)
    legacy = int.from_bytes(message.take(2))
    message.take(32)
    message.vector(1)
    suites = _numbers(message.vector(2))
    message.vector(1)
    sni = ""
    versions: tuple[int, ...] = (legacy,)
    for kind, value in message.extensions():
        if kind == SERVER_NAME:
            sni = _server_name(value)
        elif kind == SUPPORTED_VERSIONS:
            versions = _numbers(_Cursor(value).vector(1))
    return ClientHello(sni, versions, suites)


def server_hello(body: bytes) -> ServerHello:
    """Parse the body of a ServerHello; raise ValueError if it is malformed."""
    message = _Cursor(body)
    version = int.from_bytes(message.take(2))
    retry = message.take(32) == RETRY
    message.vector(1)
    suite = int.from_bytes(message.take(2))
    message.take(1)
    for kind, value in message.extensions():
        if kind == SUPPORTED_VERSIONS:
            version = int.from_bytes(_Cursor(value).take(2))
    return ServerHello(version, suite, retry)


def _numbers(data: bytes) -> tuple[int, ...]:
    """Parse a list of 16-bit numbers; raise ValueError if its length is odd."""
    if len(data) % 2:
        raise ValueError("liste TLS de longueur impaire")
    return struct.unpack(f">{len(data) // 2}H", data)


def _server_name(value: bytes) -> str:
    names = _Cursor(_Cursor(value).vector(2))
    names.take(1)  # host_name, the only type there is
    return names.vector(2).decode("ascii", "backslashreplace")

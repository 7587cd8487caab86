"""Parse one direction of a TCP stream as TLS records, and decode its hello messages.

A record is a type, a version from 3.1 to 3.3, a length and that many bytes (RFC 8446, 5.1 and 5.2).
Nothing else is allowed, except the negotiation that PostgreSQL's protocol puts before the first
record (protocol-flow, "SSL Session Encryption"). The numbers in hello messages and alerts come from
RFC 8446 (4.1, 4.2, 6, B.4), RFC 6066 (server_name) and IANA's TLS registries.
"""

from __future__ import annotations

import re
import struct

from citadelle.lab.wire import hello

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
        self.client: hello.ClientHello | None = None
        self.server: hello.ServerHello | None = None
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
                self.alerts.append(hello.alert_name(body[1]))
            return ""
        if kind == CHANGE_CIPHER_SPEC:
            return "" if body == b"\x01" else "ChangeCipherSpec inattendu"
        if self.server is not None and self.server.version == hello.TLS_1_3:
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
        if self.first == hello.CLIENT_HELLO:
            self.client, self._agreed = hello.client_hello(body), True
            return ""
        answer = hello.server_hello(body)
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

"""Check one TCP stream: whether its flow is allowed, how it is encrypted, and what it leaks."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from citadelle.clients.postgres import CANCEL_REQUESTS, SSL_ACCEPTED, SSL_REQUEST
from citadelle.lab.wire import tls
from citadelle.lab.wire.canaries import Canaries, Scanner
from citadelle.lab.wire.streams import Stream
from citadelle.lab.wire.tls import RecordParser
from citadelle.model.network.flows import Flow, Party

# Known first bytes of clear-text protocols; PostgreSQL's codes come from "Message Formats".
OPENINGS = {
    SSL_REQUEST: "SSLRequest de PostgreSQL sur un port qui n'est pas le sien",
    bytes.fromhex("0000000804d21630"): "GSSENCRequest de PostgreSQL",
    **dict.fromkeys(CANCEL_REQUESTS, "CancelRequest de PostgreSQL en clair"),
    b"N": "PostgreSQL refuse TLS (N)",
    b"E": "erreur de PostgreSQL en clair",
    b"GET ": "HTTP en clair",
    b"POST ": "HTTP en clair",
    b"HTTP/": "HTTP en clair",
    b"PRI * ": "HTTP/2 en clair",
}
STARTUP = b"\x00\x03"


class Kind(StrEnum):
    """The classification of a stream."""

    TLS = "TLS"
    UNFINISHED = "poignée inachevée"
    SILENT = "muet"
    REFUSED = "refusé"
    UNANSWERED = "sans réponse"
    CLEAR = "en clair"
    CANCEL = "annulation"
    LOST = "incomplet"


class Fault(StrEnum):
    """The stable code of a problem with a stream."""

    NOT_LISTED = "hors-table"
    LEAVES = "sort-du-reseau"
    CLEAR = "pas-tls"
    OLD = "tls-ancien"
    LATE = "ouvert-avant"
    SUITE = "suite"
    CANARY = "canari"
    PROXY = "proxy"
    GAP = "trou"


@dataclass(frozen=True)
class Problem:
    """A problem with a stream, as a code and as a French sentence."""

    fault: Fault
    text: str


class DirectionInspector:
    """The TLS parser and the canary scanner of one direction of a stream."""

    def __init__(self, parser: RecordParser, scanner: Scanner) -> None:
        self.parser, self.scanner = parser, scanner

    def feed(self, data: bytes) -> None:
        """Pass the next bytes to both."""
        self.parser.feed(data)
        self.scanner.feed(data)

    def gap(self) -> None:
        """Report missing bytes: TLS parsing stops, but the search for canaries continues."""
        self.parser.gap()
        self.scanner.gap()

    def finish(self) -> None:
        """Report the end of the stream."""
        self.parser.finish()
        self.scanner.finish()


def inspectors(
    canaries: Canaries, postgres: bool, late: bool
) -> tuple[DirectionInspector, DirectionInspector]:
    """Return the inspectors of the two directions of a new stream, the client's first."""
    sides = ((tls.CLIENT_HELLO, SSL_REQUEST), (tls.SERVER_HELLO, SSL_ACCEPTED))
    up, down = (
        DirectionInspector(
            RecordParser(first, preamble if postgres else b"", late), Scanner(canaries)
        )
        for first, preamble in sides
    )
    return up, down


@dataclass(frozen=True)
class StreamLocation:
    """The network of a stream, its two endpoints, and its row in the flow table."""

    network: str
    source: Party
    source_address: str
    source_port: int
    target: Party
    target_address: str
    port: int
    flow: Flow | None
    leaves: bool


@dataclass(frozen=True)
class StreamVerdict:
    """The verdict on one stream; ``up`` is from client to server, and ``start`` is Unix time.

    ``talked`` means that the stream was captured from its first packet, that both sides sent
    application data, and that neither sent a clear-text alert. ``first_up`` and ``first_down`` are
    the first bytes in hexadecimal. ``truncated`` counts the directions whose last record is
    incomplete, and ``skipped`` the bytes before the first record of a stream that was already open.
    """

    place: StreamLocation
    start: float
    kind: Kind
    opened_before: bool
    talked: bool
    version: str
    suite: str
    sni: str
    alerts: tuple[str, ...]
    bytes_up: int
    bytes_down: int
    first_up: str
    first_down: str
    truncated: int
    skipped: int
    problems: tuple[Problem, ...]

    @property
    def faults(self) -> frozenset[Fault]:
        """The codes of the stream's problems."""
        return frozenset(problem.fault for problem in self.problems)


def judge(
    stream: Stream[DirectionInspector], place: StreamLocation, canaries: Canaries
) -> StreamVerdict:
    """Return the verdict on a finished stream."""
    up, down = stream.up.content, stream.down.content
    offer, answer = up.parser.client, down.parser.server
    return StreamVerdict(
        place,
        stream.start,
        _kind(stream, place.flow),
        stream.opened_before,
        _talked(stream),
        version=tls.version_name(answer.version) if answer else "",
        suite=tls.suite_name(answer.suite) if answer else "",
        sni=canaries.masked(offer.sni) if offer else "",
        alerts=tuple(up.parser.alerts + down.parser.alerts),
        bytes_up=stream.up.total,
        bytes_down=stream.down.total,
        first_up=_first(stream.up.first, up.scanner),
        first_down=_first(stream.down.first, down.scanner),
        truncated=up.parser.truncated + down.parser.truncated,
        skipped=up.parser.skipped + down.parser.skipped,
        problems=tuple(_problems(stream, place)),
    )


def _talked(stream: Stream[DirectionInspector]) -> bool:
    up, down = stream.up.content.parser, stream.down.content.parser
    if stream.opened_before or not down.server or up.alerts or down.alerts:
        return False
    return bool(up.data_records and down.data_records)


def _first(data: bytes, scanner: Scanner) -> str:
    """Return the first bytes in hexadecimal, unless they may be a part of a canary."""
    return "masqué : canari" if scanner.labels else data.hex()


def _is_cancel_request(stream: Stream[DirectionInspector], flow: Flow | None) -> bool:
    """Tell whether this is an application's cancel request, the only clear text allowed."""
    asked = flow is not None and flow.source == "client" and flow.postgres
    size = stream.up.total, stream.down.total
    return asked and size == (CANCEL_REQUESTS.get(bytes(stream.up.first[:8])), 0)


def _kind(stream: Stream[DirectionInspector], flow: Flow | None) -> Kind:
    up, down = stream.up.content.parser, stream.down.content.parser
    lost, seen = stream.up.gaps + stream.down.gaps, stream.up.total + stream.down.total
    if up.broken or down.broken:
        return Kind.CANCEL if _is_cancel_request(stream, flow) else Kind.CLEAR
    if down.server or (stream.opened_before and seen):
        return Kind.TLS
    if lost:
        return Kind.LOST
    if up.records or down.records or up.truncated:
        return Kind.UNFINISHED
    if stream.answered or stream.opened_before:
        return Kind.SILENT
    return Kind.REFUSED if stream.reset else Kind.UNANSWERED


def _problems(stream: Stream[DirectionInspector], place: StreamLocation) -> Iterator[Problem]:
    if place.flow is None:
        yield Problem(Fault.NOT_LISTED, "hors de la table des flux")
    if place.leaves:
        yield Problem(Fault.LEAVES, f"sort du réseau {place.network}")
    yield from _encryption_problems(stream, place.flow)
    if stream.opened_before:
        yield Problem(Fault.LATE, "ouvert avant la capture : poignée de main et version inconnues")
    for side, direction in (("client", stream.up), ("serveur", stream.down)):
        scanner = direction.content.scanner
        if scanner.labels:
            seen = ", ".join(sorted(scanner.labels))
            yield Problem(Fault.CANARY, f"{side} : canari lisible ({seen})")
        if scanner.proxy:
            versions = ", ".join(sorted(scanner.proxy))
            yield Problem(Fault.PROXY, f"{side} : en-tête {versions} sur le réseau")
        if direction.gaps:
            yield Problem(
                Fault.GAP, f"{side} : {direction.lost} octets manquent à la capture, non vérifiés"
            )


def _encryption_problems(
    stream: Stream[DirectionInspector], flow: Flow | None
) -> Iterator[Problem]:
    if _is_cancel_request(stream, flow):
        return
    up, down = stream.up.content.parser, stream.down.content.parser
    for side, parser, first in (
        ("client", up, stream.up.first),
        ("serveur", down, stream.down.first),
    ):
        if parser.broken:
            text = f"{side} : {parser.broken} à l'octet {parser.broken_at}"
            yield Problem(Fault.CLEAR, text + _opening(parser, first))
    if down.negotiated and not up.negotiated and not stream.opened_before:
        yield Problem(Fault.CLEAR, "serveur : accepte un TLS que le client n'a pas demandé")
    if down.records and up.negotiated and not down.negotiated:
        yield Problem(Fault.CLEAR, "serveur : n'a pas répondu à la demande de TLS")
    if down.server:
        yield from _negotiation_problems(down.server)


def _negotiation_problems(answer: tls.ServerHello) -> Iterator[Problem]:
    """Yield a problem if the negotiated version or cipher suite is not allowed."""
    if answer.version != tls.TLS_1_3:
        yield Problem(Fault.OLD, f"{tls.version_name(answer.version)} négocié")
    elif answer.suite not in tls.SUITES_1_3:
        yield Problem(Fault.SUITE, f"suite inattendue : {tls.suite_name(answer.suite)}")


def _opening(parser: RecordParser, first: bytes) -> str:
    """Name the clear-text protocol of a direction that is not TLS from its first byte."""
    if parser.broken_at:
        return ""
    names = [name for start, name in OPENINGS.items() if first.startswith(start)]
    if not names and first[4:6] == STARTUP:
        names = ["démarrage de PostgreSQL en clair"]
    return f" : {names[0]}" if names else ""

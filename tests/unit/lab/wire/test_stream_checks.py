"""Test the checks on each stream: its endpoints, its encryption and its problems."""

from __future__ import annotations

import base64
from pathlib import Path

import pytest

from citadelle.clients.postgres import SSL_REQUEST
from citadelle.lab.wire.canaries import PROXY_V2
from citadelle.lab.wire.packets import ACK
from citadelle.lab.wire.stream_checks import Fault, Kind
from citadelle.lab.wire.tls import ALERT_SIZE, FINISHED_SIZES
from tests.unit import pcaps
from tests.unit.pcaps import Talk, alert, client_hello, data, finished, server_hello
from tests.unit.wire_lab import CANARY, TOPOLOGY, faults, judged, last, talk

HELLO = client_hello(), server_hello()
ETCD = ("dcs", "pg1", "etcd2", "ETCD_CLIENT_PORT")
POSTGRES = ("pool", "pgbouncer1", "haproxy2", "HAPROXY_RW_PORT")
CANCEL = bytes.fromhex("0000001004d2162e") + bytes(8)
LONG_CANCEL = bytes.fromhex("0000002c04d2162e") + bytes(36)


def test_what_was_negotiated_is_told(tmp_path: Path) -> None:
    found = last(judged(tmp_path), "pool")

    assert (found.version, found.suite, found.sni) == ("TLS 1.3", "TLS_AES_128_GCM_SHA256", "pg1")
    assert (found.place.source.name, found.place.target.name) == ("pgbouncer1", "haproxy2")
    assert found.first_up == SSL_REQUEST.hex() + client_hello()[:8].hex()
    assert found.bytes_down == len(b"S" + server_hello() + finished() + data())


@pytest.mark.parametrize(
    ("network", "source", "target", "port"),
    [
        ("dcs", "etcd1", "pg1", "PG_PORT"),
        ("dcs", "etcd1", "etcd2", "ETCD_CLIENT_PORT"),
        ("pg", "backup1", "pg1", "PG_PORT"),
        ("pool", "haproxy1", "pgbouncer1", "PGBOUNCER_PORT"),
        ("pool", "machine", "haproxy1", "HAPROXY_RW_PORT"),
        ("front", "haproxy1", "pgbouncer1", "PGBOUNCER_PORT"),
        ("front", "pgbouncer1", "haproxy1", "HAPROXY_ADMIN_PORT"),
    ],
)
def test_direction_that_is_not_in_the_table_is_found(
    tmp_path: Path, network: str, source: str, target: str, port: str
) -> None:
    """Even valid TLS is a fault between two nodes that have no declared flow."""
    assert faults(tmp_path, network, talk(network, source, target, port).tls()) >= {
        Fault.NOT_LISTED
    }


def test_connection_to_the_outside_is_found(tmp_path: Path) -> None:
    """An outgoing connection could exfiltrate data."""
    t = Talk(pcaps.address(TOPOLOGY, "haproxy1", "front"), "192.0.2.1", 443).tls()

    assert faults(tmp_path, "front", t) == {Fault.NOT_LISTED, Fault.LEAVES}


def test_client_from_elsewhere_is_a_client(tmp_path: Path) -> None:
    """Published ports keep the client's address, which is normally outside the cluster."""
    port = TOPOLOGY.settings.pgbouncer_port
    t = Talk("192.0.2.1", pcaps.address(TOPOLOGY, "pgbouncer1", "front"), port).postgres()

    assert faults(tmp_path, "front", t) == frozenset()


def test_clear_text_after_the_handshake_is_found(tmp_path: Path) -> None:
    t = talk(*ETCD).tls().up(b"GET /v3/kv/range HTTP/1.1\r\n")

    assert faults(tmp_path, "dcs", t) == {Fault.CLEAR}


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (CANCEL, "CancelRequest de PostgreSQL en clair"),
        (bytes.fromhex("0000000804d21630"), "GSSENCRequest de PostgreSQL"),
        (bytes.fromhex("0000001000030000") + b"user\0pg\0", "démarrage de PostgreSQL en clair"),
        (b"GET / HTTP/1.1\r\n\r\n", "HTTP en clair"),
    ],
)
def test_clear_opening_is_named(tmp_path: Path, words: bytes, reason: str) -> None:
    """The report names the protocol that was sent in clear text."""
    t = talk(*POSTGRES).open().up(words)
    found = last(judged(tmp_path, {"pool": t.frames}), "pool")

    assert found.kind is Kind.CLEAR
    assert reason in found.problems[0].text


@pytest.mark.parametrize(
    ("node", "port"), [("pgbouncer1", "PGBOUNCER_PORT"), ("haproxy1", "HAPROXY_RO_PORT")]
)
@pytest.mark.parametrize("sent", [CANCEL, LONG_CANCEL])
def test_application_may_cancel_in_clear(tmp_path: Path, node: str, port: str, sent: bytes) -> None:
    """Most drivers cannot cancel over TLS. The same request from a pooler is a fault."""
    t = talk("front", "machine", node, port).open().up(sent).close()
    found = last(judged(tmp_path, {"front": t.frames}), "front")

    assert (found.kind, found.problems) == (Kind.CANCEL, ())


@pytest.mark.parametrize(
    ("up", "down"),
    [
        (CANCEL + b"more", b""),
        (CANCEL, b"E"),
        (CANCEL[:8], b""),
        (CANCEL + bytes(28), b""),
        (LONG_CANCEL[:16], b""),
    ],
)
def test_nothing_else_passes_for_a_cancel_request(tmp_path: Path, up: bytes, down: bytes) -> None:
    """The stream must hold exactly one CancelRequest, and no answer."""
    t = talk("front", "machine", "haproxy1", "HAPROXY_RW_PORT").open().up(up).down(down).close()

    assert faults(tmp_path, "front", t) == {Fault.CLEAR}


def test_postgres_that_declines_tls_is_found(tmp_path: Path) -> None:
    """The client would go on in clear."""
    t = talk(*POSTGRES).open().up(SSL_REQUEST).down(b"N")
    found = last(judged(tmp_path, {"pool": t.frames}), "pool")

    assert [p.text for p in found.problems] == [
        "serveur : octets qui ne commencent pas un enregistrement TLS à l'octet 0 : "
        "PostgreSQL refuse TLS (N)"
    ]


@pytest.mark.parametrize(
    ("asked", "answered"), [(b"", b"S"), (SSL_REQUEST, b"")], ids=["non-demandé", "sans-réponse"]
)
def test_half_negotiation_is_found(tmp_path: Path, asked: bytes, answered: bytes) -> None:
    """An SSLRequest and its answer must both be present, or both absent."""
    t = talk(*POSTGRES).open().up(asked + HELLO[0]).down(answered + HELLO[1])

    assert faults(tmp_path, "pool", t) == {Fault.CLEAR}


def test_postgres_negotiation_elsewhere_is_found(tmp_path: Path) -> None:
    """The tunnel's port expects TLS from the first byte."""
    t = talk("pg", "haproxy1", "pg1", "GATEWAY_PORT").open().up(SSL_REQUEST + HELLO[0])
    found = last(judged(tmp_path, {"pg": t.frames}), "pg")

    assert "SSLRequest" in found.problems[0].text


@pytest.mark.parametrize("version", [0x0303, 0x0302, 0x0301])
def test_older_tls_is_found(tmp_path: Path, version: int) -> None:
    """Every component supports TLS 1.3, so an older version means that a setting was lost."""
    assert faults(tmp_path, "dcs", talk(*ETCD).tls(version, 0xC02B)) == {Fault.OLD}


def test_suite_without_encryption_is_found(tmp_path: Path) -> None:
    """TLS 1.3 has suites that only sign (RFC 9150)."""
    assert faults(tmp_path, "dcs", talk(*ETCD).tls(suite=0xC0B4)) == {Fault.SUITE}


def test_retried_handshake_is_accepted(tmp_path: Path) -> None:
    """A HelloRetryRequest is ordinary: the client guessed another group."""
    t = talk(*ETCD).open().up(HELLO[0]).down(server_hello(retry=True))
    t.up(HELLO[0]).down(HELLO[1] + data()).up(data())
    found = last(judged(tmp_path, {"dcs": t.frames}), "dcs")

    assert (found.version, found.problems) == ("TLS 1.3", ())


@pytest.mark.parametrize(
    "text", [CANARY, base64.b64encode(b"x:" + CANARY)], ids=["clair", "base64"]
)
def test_canary_is_found_across_segments(tmp_path: Path, text: bytes) -> None:
    """The canary is found even inside what looks like a TLS record."""
    content = pcaps.record(23, b"avant" + text + b"suite")
    t = talk(*ETCD).tls().up(content[:20]).up(content[20:])
    found = last(judged(tmp_path, {"dcs": t.frames}), "dcs")

    assert [p.text for p in found.problems] == ["client : canari lisible (le canari)"]


def test_proxy_header_is_found_across_segments(tmp_path: Path) -> None:
    """The header must travel only inside the tunnel, since anyone could forge it outside."""
    t = talk("pg", "haproxy1", "pg1", "GATEWAY_PORT").open()
    t.up(PROXY_V2[:5]).up(PROXY_V2[5:] + HELLO[0])

    assert faults(tmp_path, "pg", t) == {Fault.CLEAR, Fault.PROXY}


def test_hole_is_found(tmp_path: Path) -> None:
    """Bytes that were not captured could have been clear text."""
    t = talk(*ETCD).tls().up(data()).up(data())
    del t.frames[-4]

    assert faults(tmp_path, "dcs", t) == {Fault.GAP}


def test_canary_behind_a_hole_is_found(tmp_path: Path) -> None:
    """After a gap, TLS records cannot be parsed but text can still be searched."""
    t = talk(*ETCD).tls().up(data()).up(pcaps.record(23, CANARY))
    del t.frames[-4]

    assert faults(tmp_path, "dcs", t) == {Fault.GAP, Fault.CANARY}


def test_stream_opened_before_is_found(tmp_path: Path) -> None:
    """The handshake was not captured, so the stream is not proven to use TLS 1.3."""
    t = talk(*ETCD).up(data()).down(data()).up(data())
    found = last(judged(tmp_path, {"dcs": t.frames}), "dcs")

    assert (found.opened_before, found.kind, found.version) == (True, Kind.TLS, "")
    assert found.faults == {Fault.LATE}
    assert not found.talked


def test_silent_stream_opened_before_is_found(tmp_path: Path) -> None:
    """The stream is idle during the capture, but its earlier traffic is unknown."""
    assert faults(tmp_path, "dcs", talk(*ETCD).send(True, ACK).send(False, ACK)) == {Fault.LATE}


def test_clear_stream_opened_before_is_found(tmp_path: Path) -> None:
    """Clear text is reported even if the start of the stream was not captured."""
    assert faults(tmp_path, "dcs", talk(*ETCD).up(b"GET / HTTP/1.1\r\n" * 9)) == {
        Fault.CLEAR,
        Fault.LATE,
    }


# These are a peer's encrypted certificate and proof, and the encrypted alert that rejects it.
IDENTITY = data(617) + data(97) + finished()
REJECTION = data(ALERT_SIZE)
GREETING = HELLO[1] + data(23) + IDENTITY
TALKS = {
    "question et réponse": (IDENTITY + data(), data(), True),
    "SHA-384": (data(617) + data(97) + data(FINISHED_SIZES[1]) + data(), data(), True),
    "client renvoyé": (IDENTITY + data(), REJECTION, False),
    "rien demandé": (IDENTITY, data(), False),
    "rien demandé, bien fini": (IDENTITY + REJECTION, data() + REJECTION, False),
    "rien répondu": (IDENTITY + data(), b"", False),
    "fin de poignée pas reconnue": (data(800) + data(), data(), True),
}


@pytest.mark.parametrize(("up", "down", "talked"), TALKS.values(), ids=TALKS)
def test_conversation_needs_data_in_both_directions(
    tmp_path: Path, up: bytes, down: bytes, talked: bool
) -> None:
    """Only application data in both directions counts as a conversation."""
    t = talk(*ETCD).open().up(HELLO[0]).down(GREETING).up(up).down(down).close()
    found = last(judged(tmp_path, {"dcs": t.frames}), "dcs")

    assert (found.kind, found.talked, found.problems) == (Kind.TLS, talked, ())


@pytest.mark.parametrize("words", [(b"", alert(40)), (alert(42), b"")], ids=["serveur", "client"])
def test_alert_ends_a_talk(tmp_path: Path, words: tuple[bytes, bytes]) -> None:
    """A stream with a clear-text alert is not a conversation, whatever data follows."""
    t = talk(*ETCD).open().up(HELLO[0] + words[0]).down(HELLO[1] + words[1])
    found = last(judged(tmp_path, {"dcs": t.up(data()).down(data()).frames}), "dcs")

    assert (found.alerts != (), found.talked) == (True, False)


def _unfinished() -> Talk:
    return talk(*ETCD).open().up(HELLO[0]).down(alert(70)).close()


@pytest.mark.parametrize(
    ("t", "kind"),
    [
        (talk(*ETCD).open().close(), Kind.SILENT),
        (talk(*POSTGRES).open().up(SSL_REQUEST).close(), Kind.SILENT),
        (talk(*ETCD).refuse(), Kind.REFUSED),
        (talk(*ETCD).send(True, 2), Kind.UNANSWERED),
        (_unfinished(), Kind.UNFINISHED),
    ],
    ids=["muet", "négociation", "refusé", "sans-réponse", "alerte"],
)
def test_connection_without_session_is_listed(tmp_path: Path, t: Talk, kind: Kind) -> None:
    """These connections are not faults, since the scenario provokes some refusals."""
    network = "pool" if t.port == TOPOLOGY.settings.haproxy_rw_port else "dcs"
    found = last(judged(tmp_path, {network: t.frames}), network)

    assert (found.kind, found.problems) == (kind, ())


def test_alerts_are_reported_by_name(tmp_path: Path) -> None:
    """Alerts are reported by their names in the RFC."""
    found = last(judged(tmp_path, {"dcs": _unfinished().frames}), "dcs")

    assert found.alerts == ("protocol_version",)


def test_refused_attempt_must_be_in_the_table(tmp_path: Path) -> None:
    """A port scan is a fault even if the connection is refused."""
    assert faults(tmp_path, "dcs", talk("dcs", "etcd1", "pg1", 22).refuse()) == {Fault.NOT_LISTED}


def test_values_are_never_shown(tmp_path: Path) -> None:
    """A stream's first bytes may be part of a secret, which the report's readers must not see."""
    t = talk(*ETCD).open().up(CANARY)
    found = judged(tmp_path, {"dcs": t.frames})

    assert last(found, "dcs").first_up == "masqué : canari"
    assert CANARY.decode() not in str(found.as_json())

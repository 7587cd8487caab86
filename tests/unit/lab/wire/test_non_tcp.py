"""Test that non-TCP traffic is counted apart, and is reported if it leaves or holds a canary."""

from __future__ import annotations

import pytest

from citadelle.lab.wire import packets
from citadelle.lab.wire.canaries import PROXY_V2, Canaries
from citadelle.lab.wire.non_tcp import NonTcpCounter, NonTcpTraffic
from citadelle.lab.wire.packets import NonTcpPacket
from tests.unit import factory, pcaps

TOPOLOGY = factory.topology()
NETWORK = "front"
A, B = (pcaps.address(TOPOLOGY, node, NETWORK) for node in ("haproxy1", "pgbouncer1"))
OUTSIDE = "192.0.2.1"


def count_frames(*frames: bytes) -> list[NonTcpTraffic]:
    """Return what these frames are counted as."""
    around = NonTcpCounter(TOPOLOGY, NETWORK, Canaries({"le secret": b"valeur-secrete"}))
    for frame in frames:
        packet = packets.decode(0.0, frame)
        assert isinstance(packet, NonTcpPacket)
        around.feed(packet)
    return around.rows()


def problem(frame: bytes) -> str:
    """Return what is wrong with one frame."""
    (row,) = count_frames(frame)
    return row.problem


@pytest.mark.parametrize(
    ("frame", "protocol"),
    [
        (pcaps.ethernet(0x0806, bytes(28)), "ARP"),
        (pcaps.udp(A, B, 53), "DNS"),
        (pcaps.udp(B, A, 40000, source_port=53), "DNS"),
        (pcaps.ip(A, B, 1, bytes(8)), "ICMP"),
        (pcaps.ip(A, "224.0.0.22", 2, bytes(8)), "IGMP"),
        (pcaps.ip("fe80::1", "ff02::2", 58, bytes(8)), "ICMPv6"),
        (pcaps.ip("::", "ff02::16", 58, bytes(8)), "ICMPv6"),
        (pcaps.ip("fe80::1", "fe80::2", 58, bytes(8)), "ICMPv6"),
        (pcaps.udp(A, "224.0.0.251", 5353), "UDP 5353"),
        (pcaps.ethernet(0x88CC, bytes(28), group=True), "ethertype 0x88cc"),
    ],
    ids=[
        "arp",
        "question",
        "reponse",
        "icmp",
        "igmp",
        "routeur",
        "mld",
        "voisin",
        "mdns",
        "lldp",
    ],
)
def test_neighbourhood_is_listed(frame: bytes, protocol: str) -> None:
    """Networks need this local traffic, so it is counted without being a fault."""
    (row,) = count_frames(frame)

    assert (row.network, row.protocol, row.packets, row.problem) == (NETWORK, protocol, 1, "")


def test_packets_are_counted_together() -> None:
    """The report has one row for each protocol."""
    (row,) = count_frames(pcaps.udp(A, B, 53, b"un"), pcaps.udp(A, B, 53, b"deux"))

    assert (row.packets, row.size) == (2, 28 + 2 + 28 + 4)


@pytest.mark.parametrize(
    "frame",
    [
        pcaps.udp(A, OUTSIDE, 53),
        pcaps.udp(A, OUTSIDE, 4433),
        pcaps.ip(A, OUTSIDE, 1, bytes(8)),
        pcaps.udp(A, "169.254.169.254", 80),
        pcaps.udp(A, pcaps.address(TOPOLOGY, "pg1", "pg"), 53),
        pcaps.ip("fe80::1", "2001:db8::1", 58, bytes(8)),
    ],
    ids=["dns", "udp", "icmp", "metadonnees", "autre-reseau", "ipv6"],
)
def test_what_leaves_is_found(frame: bytes) -> None:
    """Even a DNS query can exfiltrate data from an otherwise closed network."""
    assert problem(frame).startswith("sort du réseau")


def test_what_comes_from_elsewhere_is_found() -> None:
    """Outside hosts may reach a node only on its published TCP ports."""
    assert problem(pcaps.udp(OUTSIDE, A, 53)).startswith("vient d'un autre réseau")


@pytest.mark.parametrize(
    ("frame", "reason"),
    [
        (pcaps.udp(A, B, 4433), "hors de la table des flux"),
        (pcaps.ip(A, B, 47, bytes(8)), "hors de la table des flux"),
        (pcaps.ethernet(0x8100, bytes(28)), "protocole inattendu"),
        (pcaps.ip(A, B, 6, bytes(40), fragment=1), "fragment"),
        (pcaps.ip(A, B, 6, bytes(3)), "illisible"),
    ],
    ids=["quic", "gre", "vlan", "fragment", "tcp-coupe"],
)
def test_other_conversation_is_found(frame: bytes, reason: str) -> None:
    """The flow table lists only TCP, so any other exchange between two nodes is unexpected."""
    assert reason in problem(frame)


def test_canary_is_found() -> None:
    """Allowed traffic is searched too, since a DNS query may carry a secret."""
    assert problem(pcaps.udp(A, B, 53, b"x.valeur-secrete.test")) == "canari lisible (le secret)"


def test_proxy_header_is_found() -> None:
    """A PROXY header can be forged over UDP as well as over TCP."""
    assert "PROXY v2" in problem(pcaps.udp(A, B, 53, PROXY_V2))


@pytest.mark.parametrize(
    ("collector", "network", "server", "allowed"),
    [
        ("journaux.test", "out", OUTSIDE, True),
        ("journaux.test", "out", "192.0.2.2", False),
        ("journaux.test", "pg", OUTSIDE, False),
        ("192.0.2.5", "out", OUTSIDE, False),
    ],
)
def test_dns_leaves_for_names_only(collector, network, server, allowed):
    """DNS may go only by the outgoing network to DNS_SERVERS, when a name needs resolving."""
    topology = factory.topology(SYSLOG_ADDRESS=collector, DNS_SERVERS=OUTSIDE)
    asker = str(topology.subnets[network][2])
    around = NonTcpCounter(topology, network, Canaries({"le secret": b"valeur-secrete"}))
    for frame in (pcaps.udp(asker, server, 53), pcaps.udp(server, asker, 40000, source_port=53)):
        around.feed(packets.decode(0.0, frame))

    assert {not row.problem for row in around.rows()} == {allowed}

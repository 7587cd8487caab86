"""Count non-TCP packets (ARP, DNS, ICMP...), and flag the ones that the network must not carry."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from ipaddress import IPv4Address, IPv6Address, ip_address

from citadelle.lab.wire.canaries import Canaries, proxy_versions
from citadelle.lab.wire.packets import FRAGMENT, UNREADABLE, NonTcpPacket
from citadelle.model.network import dns_names
from citadelle.model.network.flows import DNS_PORT, LOOKUPS
from citadelle.model.topology import Topology

Address = IPv4Address | IPv6Address
# The protocols that a network needs besides TCP. Any other is allowed only as broadcast or
# multicast (such as the host's mDNS), never from one node to another.
NEEDED = ("ARP", "DNS", "ICMP", "ICMPv6", "IGMP")
BROADCAST = IPv4Address("255.255.255.255")


@dataclass(frozen=True)
class NonTcpTraffic:
    """The totals of one protocol on one network; ``problem`` is empty if it is allowed."""

    network: str
    protocol: str
    packets: int
    size: int
    problem: str


class NonTcpCounter:
    """A counter and checker of the non-TCP packets of one capture."""

    def __init__(self, topology: Topology, network: str, canaries: Canaries) -> None:
        self._network = network
        self._subnet = topology.subnets[network]
        self._canaries = canaries
        self._resolves = network == LOOKUPS[0].network and bool(dns_names.resolving(topology))
        self._resolvers = topology.settings.dns_servers
        self._packets: Counter[tuple[str, str]] = Counter()
        self._sizes: Counter[tuple[str, str]] = Counter()

    def feed(self, packet: NonTcpPacket) -> None:
        """Count one packet."""
        protocol = _protocol(packet)
        key = (protocol, " ; ".join(self._problems(packet, protocol)))
        self._packets[key] += 1
        self._sizes[key] += len(packet.payload)

    def rows(self) -> list[NonTcpTraffic]:
        """Return the totals by protocol and problem."""
        return [
            NonTcpTraffic(self._network, protocol, count, self._sizes[protocol, problem], problem)
            for (protocol, problem), count in sorted(self._packets.items())
        ]

    def _problems(self, packet: NonTcpPacket, protocol: str) -> Iterator[str]:
        if protocol in (UNREADABLE, FRAGMENT):
            yield f"paquet {protocol} : contenu non vérifié"
        elif packet.source:
            if not (protocol == "DNS" and self._is_lookup(packet)):
                yield from self._address_problems(packet, protocol)
        elif protocol not in NEEDED and not packet.group:
            yield "protocole inattendu"
        if labels := self._canaries.labels(packet.payload):
            yield f"canari lisible ({', '.join(sorted(labels))})"
        if proxy := proxy_versions(packet.payload):
            yield f"en-tête {', '.join(sorted(proxy))} sur le réseau"

    def _is_lookup(self, packet: NonTcpPacket) -> bool:
        """Tell whether this is a query to the site's DNS, or its reply, that the table allows."""
        ends = (packet.source, packet.target)
        asker, server = map(_address, ends if packet.target_port == DNS_PORT else ends[::-1])
        known = not self._resolvers or str(server) in self._resolvers
        return self._resolves and known and asker in self._subnet

    def _address_problems(self, packet: NonTcpPacket, protocol: str) -> Iterator[str]:
        source = _address(packet.source)
        target = _address(packet.target)
        if not (target in self._subnet or _is_local(target)):
            yield f"sort du réseau ({source} → {target})"
        elif not (source in self._subnet or _is_local(source) or source.is_unspecified):
            yield f"vient d'un autre réseau ({source} → {target})"
        elif protocol not in NEEDED and not packet.group:
            yield f"hors de la table des flux ({source} → {target})"


def _protocol(packet: NonTcpPacket) -> str:
    if packet.protocol != "UDP":
        return packet.protocol
    if DNS_PORT in (packet.source_port, packet.target_port):
        return "DNS"
    return f"UDP {packet.target_port}"


@cache
def _address(packed: bytes) -> Address:
    return ip_address(packed)


def _is_local(address: Address) -> bool:
    """Tell whether an address is multicast, broadcast or IPv6 link-local, and so is not routed.

    169.254.0.0/16 is excluded: no node has such an address, and cloud metadata services use it.
    """
    if address.is_multicast or address == BROADCAST:
        return True
    return isinstance(address, IPv6Address) and address.is_link_local

"""Outside servers given by DNS name: which container calls which, and what it is told.

No service asks the DNS. Its /etc/hosts gives the name a fixed virtual address, or it calls a port
of the relay; docker/pod/resolver.py translates that to the server's current addresses.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from ipaddress import IPv4Address, IPv4Network

from citadelle.model.network import directory
from citadelle.model.parsing.network_variables import is_address
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology
from citadelle.model.topology.networks import subnets
from citadelle.model.topology.roles import Container, Role

# The account of docker/pod/resolve.
RESOLVER_UID = 65533
# On the packets that the resolver lets out; the other filters accept them by it.
MARK = 53
# Of the network `out`: above the addresses of nodes.
FIRST_VIRTUAL = 110
# No outside server is there (RFC 6890): this host, loopback, link-local, multicast and reserved.
RESERVED = ("0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3")
# By role, the start of the variables (_ADDRESS, _PORT) of the servers that it calls itself.
CALLS = {
    Role.LOG: ("syslog",),
    Role.HOLDER: ("alert_mail", "alert_webhook"),
    Role.MIRROR: ("backup_copy",),
    Role.S3: ("backup_s3",),
}


@dataclass(frozen=True)
class Named:
    """A server; it is called at a ``virtual`` address, or else at the ``relay``'s port."""

    name: str
    port: int
    virtual: str = ""
    relay: int = 0


def relayed(s: Settings) -> dict[int, tuple[str, int]]:
    """Return the servers that PostgreSQL calls, by their port at the relay."""
    former = {s.import_port: (s.import_address, s.import_port)} if s.import_address else {}
    return former | s.catalog.foreign | directory.relayed(s)


def of(topology: Topology, container: Container) -> list[Named]:
    """Return the servers that a container's network reaches by name."""
    s = topology.settings
    if container.role is Role.IMPORT:
        rows = relayed(s).items()
        return [Named(at, port, relay=relay) for relay, (at, port) in rows if is_name(at)]
    return [
        Named(name, getattr(s, f"{way}_port"), _virtual(s, name))
        for way in _ways(topology, container)
        if is_name(name := getattr(s, f"{way}_address"))
    ]


def resolving(topology: Topology) -> dict[Container, list[Named]]:
    """Return the containers that ask the DNS, with their servers; none when all are addresses."""
    return {one: found for one in topology.containers if (found := of(topology, one))}


def hosts(topology: Topology, container: Container) -> dict[str, str]:
    """Return a container's lines of /etc/hosts for its outside servers."""
    s, found = topology.settings, {}
    for way in _ways(topology, container):
        address = getattr(s, f"{way}_address")
        # The log and SFTP clients take an address; the others call the certificate's name.
        called = address if way in ("syslog", "backup_copy") else s.certified(way)
        if address and is_name(called):
            found[called] = _virtual(s, address) if is_name(address) else address
    return found


def environment(topology: Topology, container: Container) -> str:
    """Return OUTSIDE_NAMES, all that docker/pod/resolver.py is told; empty without any name."""
    if not (servers := of(topology, container)):
        return ""
    s, watch = topology.settings, container.role is Role.HOLDER
    told = {
        "servers": [asdict(server) for server in servers],
        "dns": s.dns_servers,
        "forbidden": [str(network) for network in forbidden(s)],
        # That pod has other networks: its default route may not lead out.
        "source": str(topology.address(container.node, "out")) if watch else "",
    }
    return json.dumps(told)


def forbidden(s: Settings) -> tuple[IPv4Network, ...]:
    """Return where an answer of the DNS is not followed."""
    return (*map(IPv4Network, RESERVED), s.subnet)


def is_allowed(s: Settings, address: str) -> bool:
    """Tell whether an answer of the DNS may be followed."""
    return not any(IPv4Address(address) in network for network in forbidden(s))


def is_name(address: str) -> bool:
    """Tell a server given by name from one given by address, or not given."""
    return bool(address) and not is_address(address)


def _ways(topology: Topology, container: Container) -> tuple[str, ...]:
    if container.role is Role.HOLDER and container.node not in topology.watch:
        return ()
    return CALLS.get(container.role, ())


def _virtual(s: Settings, name: str) -> str:
    """Return one address for all, but for a webhook that is not on the mail relay."""
    second = name == s.alert_webhook_address != s.alert_mail_address
    return str(subnets(s.subnet)["out"][FIRST_VIRTUAL + second])

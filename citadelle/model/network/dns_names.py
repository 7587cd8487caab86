"""List the external servers given by DNS name, and configure the containers that call them.

No service queries DNS itself. Either its /etc/hosts maps the name to a fixed virtual address, or it
calls a port of the relay; docker/pod/resolver.py forwards both to the current addresses.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from ipaddress import IPv4Address, IPv4Network

from citadelle.model.network import ldap_auth
from citadelle.model.parsing.network_variables import is_address
from citadelle.model.settings import ALERT_SERVERS, Settings
from citadelle.model.topology import Topology, split_subnet
from citadelle.model.topology.roles import Container, Role

# Virtual addresses start at this host number of the `out` network, above those of the nodes.
FIRST_VIRTUAL = 110
# No external server is in these (RFC 6890): this host, loopback, link-local, multicast, reserved.
RESERVED = ("0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3")
# Each role calls these servers directly, named by the prefix of their _ADDRESS and _PORT variables.
SERVERS_BY_ROLE = {
    Role.LOG: ("syslog",),
    Role.HOLDER: ALERT_SERVERS,
    Role.MIRROR: ("backup_copy",),
    Role.S3: ("backup_s3",),
}


@dataclass(frozen=True)
class NamedServer:
    """A server given by name, reached at a ``virtual`` address or else at a ``relay`` port."""

    name: str
    port: int
    virtual: str = ""
    relay: int = 0
    keep_open: bool = False


def relayed(s: Settings) -> dict[int, tuple[str, int]]:
    """Return the servers that PostgreSQL calls, by their port at the relay."""
    former = {s.import_port: (s.import_address, s.import_port)} if s.import_address else {}
    return former | s.catalog.foreign | ldap_auth.relayed(s)


def named_servers(topology: Topology, container: Container) -> list[NamedServer]:
    """Return the servers that a container's network reaches by name."""
    s = topology.settings
    if container.role is Role.IMPORT:
        rows = relayed(s).items()
        return [NamedServer(at, port, relay=relay) for relay, (at, port) in rows if is_name(at)]
    # A copy's connections end with its transfer, which may outlast the address that a name had.
    # The others last for days, and are cut so that they follow a server that has moved.
    keep_open = container.role in (Role.MIRROR, Role.S3)
    servers = [
        NamedServer(name, getattr(s, f"{prefix}_port"), _virtual(s, name), keep_open=keep_open)
        for prefix in _prefixes(topology, container)
        if is_name(name := getattr(s, f"{prefix}_address"))
    ]
    return list(dict.fromkeys(servers))


def resolving(topology: Topology) -> dict[Container, list[NamedServer]]:
    """Return the containers that query DNS, each with the servers that it resolves."""
    return {one: found for one in topology.containers if (found := named_servers(topology, one))}


def hosts(topology: Topology, container: Container) -> dict[str, str]:
    """Return a container's /etc/hosts entries for its external servers."""
    s, found = topology.settings, {}
    for prefix in _prefixes(topology, container):
        address = getattr(s, f"{prefix}_address")
        # The syslog and SFTP clients connect to _ADDRESS; the others use the certificate's name.
        called = address if prefix in ("syslog", "backup_copy") else s.certificate_name(prefix)
        if address and is_name(called):
            found[called] = _virtual(s, address) if is_name(address) else address
    return found


def environment(topology: Topology, container: Container) -> str:
    """Return OUTSIDE_NAMES, the configuration of docker/pod/resolver.py; empty without names."""
    if not (servers := named_servers(topology, container)):
        return ""
    s, watch = topology.settings, container.role is Role.HOLDER
    config = {
        "servers": [asdict(server) for server in servers],
        "dns": s.dns_servers,
        "forbidden": [str(network) for network in forbidden(s)],
        # The monitoring pod has several networks, so its default route may not lead out.
        "source": str(topology.address(container.node, "out")) if watch else "",
    }
    return json.dumps(config)


def forbidden(s: Settings) -> tuple[IPv4Network, ...]:
    """Return the networks in which a DNS answer is ignored."""
    return (*map(IPv4Network, RESERVED), s.subnet)


def is_allowed(s: Settings, address: str) -> bool:
    """Tell whether an address from a DNS answer may be used."""
    return not any(IPv4Address(address) in network for network in forbidden(s))


def is_name(address: str) -> bool:
    """Tell whether a server is given by DNS name, rather than by address or not at all."""
    return bool(address) and not is_address(address)


def _prefixes(topology: Topology, container: Container) -> tuple[str, ...]:
    if container.role is Role.HOLDER and container.node not in topology.watch:
        return ()
    return SERVERS_BY_ROLE.get(container.role, ())


def _virtual(s: Settings, name: str) -> str:
    """Return a name's virtual address; only the servers of alerts need several in one pod."""
    alert_servers = [getattr(s, f"{prefix}_address") for prefix in ALERT_SERVERS]
    position = alert_servers.index(name) if name in alert_servers else 0
    return str(split_subnet(s.subnet)["out"][FIRST_VIRTUAL + position])

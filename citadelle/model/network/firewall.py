"""Derive from the flow table the ports that each machine must open, and to which machines.

Traffic between two nodes of one machine stays on its own networks, and the operator's commands come
through SSH, so neither is listed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from citadelle.model.network import dns_names, vip
from citadelle.model.network.flows import DNS_PORT, LOOKUPS, POOLED, Flow, flows_of
from citadelle.model.topology import PUBLISHED, Topology, container_port_variable
from citadelle.model.topology.inventory import Machine

# This maps a container's port variable to its service, whose published port may differ.
SERVICES = {container_port_variable(service): service for service in PUBLISHED}
# This stands for a machine's name, and cannot clash with one: those have no space.
VIRTUAL = "adresse virtuelle"
# These are the French labels of the site's own servers, by port variable.
SITE_SERVERS = {
    "SYSLOG_PORT": "journaux",
    "BACKUP_COPY_PORT": "copie des sauvegardes",
    "BACKUP_S3_PORT": "copie S3 des sauvegardes",
    "IMPORT_PORT": "ancien serveur",
    "LDAP_PORT": "annuaire",
}
DNS = "DNS"


@dataclass(frozen=True)
class OpenPort:
    """A machine's open port; ``sources`` are the machines that use it (empty: any client)."""

    machine: Machine
    port: int
    target: str
    sources: tuple[Machine, ...]
    encryption: str
    # When this is true, ``port`` is VRRP's IP protocol number, not a TCP port.
    vrrp: bool = False


def open_ports(topology: Topology) -> list[OpenPort]:
    """Return each port that must be open, once, by machine in the order of ``machines.yml``."""
    found: dict[tuple[Machine, int], list[OpenPort]] = {}
    for row in _all_ports(topology):
        found.setdefault((row.machine, row.port), []).append(row)
    # External servers are not in machines.yml and have no line, so they come last.
    rows = sorted(found, key=lambda key: (not key[0].line, key[0].line, key[1]))
    return [_merged(found[key]) for key in rows]


def open_ports_with_vip(topology: Topology) -> list[OpenPort]:
    """Return `open_ports`, plus VRRP and the ports of the virtual address."""
    found, candidates = open_ports(topology), [*map(topology.machine, topology.vip_nodes)]
    for node, machine in zip(topology.vip_nodes, candidates, strict=True):
        peers = tuple(other for other in candidates if other != machine)
        last = max(number for number, one in enumerate(found) if one.machine == machine)
        row = OpenPort(machine, vip.VRRP, vip.container(node), peers, "aucun", vrrp=True)
        found.insert(last + 1, row)
    virtual = Machine(VIRTUAL, address=topology.vip)
    served = vip.ports(topology) if candidates else {}
    same = (one for one in found if one.port in served and one.machine == candidates[0])
    return found + [replace(e, machine=virtual, target=served[e.port], sources=()) for e in same]


def _merged(rows: Sequence[OpenPort]) -> OpenPort:
    """Merge the rows of one port into one row that has all their sources."""
    anybody = not all(row.sources for row in rows)
    sources = {machine for row in rows for machine in row.sources}
    ordered = sorted(sources, key=lambda machine: machine.line)
    return replace(rows[0], sources=() if anybody else tuple(ordered))


def _all_ports(topology: Topology) -> Iterator[OpenPort]:
    tunnelled = topology.settings.pooled_path_between_machines == "tunnel"
    for flow in (one for one in flows_of(topology) if not (tunnelled and one is POOLED)):
        for target, machine in _targets(topology, flow):
            everywhere = map(topology.machine, _callers(topology, flow))
            sources = tuple(source for source in everywhere if source != machine)
            if sources or flow.source == "client":
                port = _port(topology, flow, target)
                yield OpenPort(machine, port, target, sources, flow.encryption)
    nodes = tuple(map(topology.machine, topology.pg))
    for address, port in topology.settings.catalog.foreign.values():
        server = Machine("collecteur", address=address)
        yield OpenPort(server, port, "serveur de postgres_fdw", nodes, "TLS de bout en bout")
    yield from _lookups(topology)


def _callers(topology: Topology, flow: Flow) -> tuple[str, ...]:
    """Return a flow's source nodes; "pg" also stands for the log keepers of other nodes."""
    keeping = flow.port == "SYSLOG_PORT" or (flow in LOOKUPS and flow.source == "pg")
    return topology.keepers if keeping else topology.of(flow.source)


def _lookups(topology: Topology) -> Iterator[OpenPort]:
    asking = [container.node for container in dns_names.resolving(topology)]
    for flow in LOOKUPS:
        sources = tuple(topology.machine(n) for n in _callers(topology, flow) if n in asking)
        for address in topology.settings.dns_servers or ("",) if sources else ():
            yield OpenPort(Machine("dns", address=address), DNS_PORT, DNS, sources, flow.encryption)


def _targets(topology: Topology, flow: Flow) -> list[tuple[str, Machine]]:
    """Return a flow's target nodes with their machines, or its external server."""
    if flow.target != "collector":
        return [(node, topology.machine(node)) for node in topology.of(flow.target)]
    address = flow.collector(topology)
    what = SITE_SERVERS.get(flow.port, "alertes")
    return [(what, Machine("collecteur", address=address))] if address else []


def _port(topology: Topology, flow: Flow, target: str) -> int:
    if service := SERVICES.get(flow.port):
        return topology.endpoint(service, target).port
    return flow.number(topology)

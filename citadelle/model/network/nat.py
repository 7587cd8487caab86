"""How a pod reaches those of other machines, and they it, under the addresses that all know.

Addresses are the same on every machine, and each has the networks of the laboratory; one more leads
out. The pod's packet filter (config/pod/machines.conf.j2) puts the machine's address in the place
of a node's when a packet leaves, and back when it comes: no other file knows where a node is, and
one that moves, joins or leaves restarts nobody.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network

from citadelle.model.network.flows import FLOWS, outside
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import KINDS, kind_of
from citadelle.model.topology.networks import ATTACHED


@dataclass(frozen=True)
class Entry:
    """A port of the pod that other machines use: ``names`` are who each one is, if it is one."""

    port: int
    address: IPv4Address
    machines: tuple[IPv4Address, ...]
    names: dict[IPv4Address, IPv4Address]


@dataclass(frozen=True)
class Links:
    """What a pod's filter translates and lets out; ``inner`` are the networks that lead nowhere."""

    front: IPv4Address
    inner: tuple[IPv4Network, ...]
    # By address of a node, that of its machine.
    nodes: dict[IPv4Address, IPv4Address]
    # By port, who may be called.
    ways: dict[int, list[IPv4Address]]
    entries: tuple[Entry, ...]


def links(topology: Topology, own: str) -> Links | None:
    """Return those of a node's pod; None when no network of it leads anywhere."""
    kind = kind_of(own)
    leading = {"out"} | ({"front"} if topology.several else set())
    if not leading & {*topology.networks(kind)}:
        return None
    calls = [
        (flow, node)
        for flow in FLOWS
        if topology.several and flow.source == kind and flow.target in KINDS
        for node in topology.of(flow.target)
        # `front` leads to other machines, and to those of this one that are on it too.
        if flow.network == "front" or node in _elsewhere(topology, flow.target, own)
    ]
    ways: dict[int, list[IPv4Address]] = {}
    for flow, node in calls:
        ways.setdefault(flow.number(topology), []).append(topology.seen(node, flow.network, own))
    for port, address in outside(topology, kind) if "out" in ATTACHED[kind] else ():
        ways.setdefault(port, []).append(address)
    return Links(
        topology.address(own, "front"),
        tuple(topology.subnets[network] for network in ATTACHED[kind] if network not in leading),
        {
            topology.address(node, flow.network): topology.seen(node, flow.network, own)
            for flow, node in calls
            # A pooler chooses among load balancers by itself (config/pgbouncer/nftables.conf.j2).
            if flow.target != "haproxy" and topology.machine(node) != topology.machine(own)
        },
        ways,
        tuple(_entries(topology, own)),
    )


def _elsewhere(topology: Topology, kind: str, own: str) -> list[str]:
    machine = topology.machine(own)
    return [node for node in topology.of(kind) if topology.machine(node) != machine]


def _entries(topology: Topology, own: str) -> Iterator[Entry]:
    """Yield the ports of the pod on the networks of its machine alone, with who uses them."""
    flows = [f for f in FLOWS if f.target == kind_of(own) and f.source in KINDS]
    for port in dict.fromkeys(flow.port for flow in flows):
        same = [flow for flow in flows if flow.port == port]
        names = {
            topology.seen(node, flow.network, own): topology.address(node, flow.network)
            for flow in same
            for node in _elsewhere(topology, flow.source, own)
        }
        # On `front` and `pool` the service itself listens where the machine's port leads.
        if names and (network := same[0].network) not in ("pool", "front"):
            # Two kinds of nodes come from one machine: nobody can tell which one it is.
            known = names if len(same) == 1 else {}
            number, address = same[0].number(topology), topology.address(own, network)
            yield Entry(number, address, tuple(names), known)

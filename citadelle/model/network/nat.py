"""Compute the NAT rules by which a pod talks to the pods of other machines.

Every machine has the same internal networks and node addresses as a single-machine cluster, and one
more network leads out. The pod's packet filter (config/pod/machines.conf.j2) replaces a node's
address with its machine's on the way out, and the reverse on the way in. No other file knows where
a node is, so one that moves, joins or leaves restarts no other.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network

from citadelle.model.network.flows import POOLED, external_servers, flows_of
from citadelle.model.topology import ATTACHED, Topology
from citadelle.model.topology.inventory import KINDS, kind_of


@dataclass(frozen=True)
class InboundPort:
    """A pod's port that other machines use; ``names`` maps each to its node, if unambiguous."""

    port: int
    address: IPv4Address
    machines: tuple[IPv4Address, ...]
    names: dict[IPv4Address, IPv4Address]


@dataclass(frozen=True)
class NatRules:
    """A pod's translations and allowed egress; ``inner`` are its networks with no route out."""

    front: IPv4Address
    inner: tuple[IPv4Network, ...]
    # This maps a remote node's address to its machine's.
    nodes: dict[IPv4Address, IPv4Address]
    # This gives, by port, the addresses that the pod may connect to.
    ways: dict[int, list[IPv4Address]]
    entries: tuple[InboundPort, ...]
    # Any client may use these ports.
    client_ports: tuple[int, ...]


def rules(topology: Topology, own: str) -> NatRules | None:
    """Return the rules of a node's pod; None when none of its networks leads out."""
    kind = kind_of(own)
    leading = {"out"} | ({"front"} if topology.several else set())
    if not leading & {*topology.networks(kind)}:
        return None
    calls = [
        (flow, node)
        for flow in flows_of(topology)
        if topology.several and flow.source == kind and flow.target in KINDS
        for node in topology.of(flow.target)
        # `front` leads to other machines, and also to the local nodes attached to it.
        if flow.network == "front" or node in _on_other_machines(topology, flow.target, own)
    ]
    ways: dict[int, list[IPv4Address]] = {}
    for flow, node in calls:
        ways.setdefault(flow.number(topology), []).append(topology.seen(node, flow.network, own))
    for port, address in external_servers(topology, kind) if "out" in ATTACHED[kind] else ():
        ways.setdefault(port, []).append(address)
    served = (flow for flow in flows_of(topology) if (flow.source, flow.target) == ("client", kind))
    return NatRules(
        topology.address(own, "front"),
        tuple(topology.subnets[network] for network in ATTACHED[kind] if network not in leading),
        {
            topology.address(node, flow.network): topology.seen(node, flow.network, own)
            for flow, node in calls
            # A pooler's own filter picks the load balancer (config/pgbouncer/nftables.conf.j2).
            if flow.target != "haproxy" and topology.machine(node) != topology.machine(own)
        },
        ways,
        tuple(_inbound_ports(topology, own)),
        tuple(flow.number(topology) for flow in served),
    )


def _on_other_machines(topology: Topology, kind: str, own: str) -> list[str]:
    machine = topology.machine(own)
    return [node for node in topology.of(kind) if topology.machine(node) != machine]


def _inbound_ports(topology: Topology, own: str) -> Iterator[InboundPort]:
    """Yield the pod's ports on machine-local networks, with the machines that use them."""
    flows = [
        flow for flow in flows_of(topology) if flow.target == kind_of(own) and flow.source in KINDS
    ]
    for port in dict.fromkeys(flow.port for flow in flows):
        same = [flow for flow in flows if flow.port == port]
        names = {
            topology.seen(node, flow.network, own): topology.address(node, flow.network)
            for flow in reversed(same)
            for node in _on_other_machines(topology, flow.source, own)
        }
        network = same[0].network
        # On `front` and `pool`, the service already listens where the published port leads.
        if names and network not in ("pool", "front"):
            # With several kinds of source nodes, a machine's address does not identify one.
            # pg_hba.conf needs one all the same, and gets that of the first flow: PostgreSQL's.
            known = names if len(same) == 1 or POOLED in same else {}
            number = same[0].number(topology)
            address = topology.address(own, network)
            yield InboundPort(number, address, tuple(names), known)

"""Compute the port forwarding and the keepalived configuration of VIRTUAL_ADDRESS.

``Topology.vip_nodes`` lists the load balancers whose machine may hold the address.
"""

from __future__ import annotations

from citadelle.model.topology import Topology

# These are VRRP's IP protocol number and its highest router identifier (RFC 5798, 5.1, 5.2).
VRRP, LAST_ROUTER = 112, 255
# This is the first candidate's VRRP priority; a higher one takes over sooner from a silent master.
FIRST_PRIORITY, PRIORITY_STEP = 200, 20
# This label on each keepalived container records the address that it was created for.
LABEL = "fr.citadelle.address"


def container(node: str) -> str:
    """Return the name of the keepalived beside a load balancer."""
    return f"{node}-vip"


def table(topology: Topology) -> str:
    """Return the nftables table's name, made from the address: clusters may share a machine."""
    return f"citadelle_{topology.vip.replace('.', '_')}"


def ports(topology: Topology) -> dict[int, str]:
    """Return the ports of the virtual address, each with the kind of node behind it."""
    s = topology.settings
    balanced = dict.fromkeys((s.haproxy_rw_port, s.haproxy_ro_port), "haproxy")
    return balanced | {s.pgbouncer_port: "pgbouncer"}


def forwards(topology: Topology, node: str) -> dict[int, str]:
    """Return each port's target on a load balancer's machine, the same as Docker's."""
    nodes = {"haproxy": node, "pgbouncer": _pooler(topology, node)}
    return {
        port: f"{topology.address(nodes[kind], 'front')}:{port}"
        for port, kind in ports(topology).items()
    }


def _pooler(topology: Topology, node: str) -> str:
    return next(p for p in topology.pgbouncer if topology.machine(p) == topology.machine(node))


def template_values(topology: Topology, node: str) -> dict[str, object]:
    """Return the variables of the config/keepalived/ templates for a load balancer's machine."""
    s, ranked = topology.settings, sorted(topology.vip_nodes, key=topology.is_remote)
    leads = forwards(topology, node)
    return {
        "address": topology.vip,
        "machine": topology.machine(node),
        "peers": [topology.machine(other).address for other in ranked if other != node],
        "router": int(topology.vip.rpartition(".")[2]) or LAST_ROUTER,
        "priority": FIRST_PRIORITY - PRIORITY_STEP * ranked.index(node),
        "table": table(topology),
        "forwards": leads,
        "checks": {
            node: f"{topology.address(node, 'pool')}:{s.haproxy_rw_port}",
            _pooler(topology, node): leads[s.pgbouncer_port],
        },
    }

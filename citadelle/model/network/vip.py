"""The virtual address (VIRTUAL_ADDRESS): where it leads on a machine, and what keepalived is told.

Who may hold it is ``Topology.vip_nodes``.
"""

from __future__ import annotations

from citadelle.model.topology import Topology

# VRRP's number among the protocols of IP, and its highest router identifier (RFC 5798, 5.1, 5.2).
VRRP, LAST_ROUTER = 112, 255
# Of the first candidate; the higher, the sooner it speaks when the holder is silent.
FIRST_PRIORITY, PRIORITY_STEP = 200, 20
# On each of its containers: the address that it was made for.
LABEL = "fr.citadelle.address"


def container(node: str) -> str:
    """Return the name of the keepalived beside a load balancer."""
    return f"{node}-vip"


def table(topology: Topology) -> str:
    """Return the name of its table of nftables: clusters may share a machine, not an address."""
    return f"citadelle_{topology.vip.replace('.', '_')}"


def ports(topology: Topology) -> dict[int, str]:
    """Return the ports that it serves, each with the kind of node behind it."""
    s = topology.settings
    balanced = dict.fromkeys((s.haproxy_rw_port, s.haproxy_ro_port), "haproxy")
    return balanced | {s.pgbouncer_port: "pgbouncer"}


def forwards(topology: Topology, node: str) -> dict[int, str]:
    """Return where each port leads on a load balancer's machine: where Docker's own do."""
    nodes = {"haproxy": node, "pgbouncer": _pooler(topology, node)}
    return {
        port: f"{topology.address(nodes[kind], 'front')}:{port}"
        for port, kind in ports(topology).items()
    }


def _pooler(topology: Topology, node: str) -> str:
    return next(p for p in topology.pgbouncer if topology.machine(p) == topology.machine(node))


def given(topology: Topology, node: str) -> dict[str, object]:
    """Return the values of config/keepalived/ for the machine of a load balancer."""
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

"""The control on the virtual address, whose containers alone use the host's network."""

from __future__ import annotations

import re
from collections.abc import Iterator

from citadelle.audit.control import Control, Finding
from citadelle.audit.reads import conclude, inside, inside_command, on_each
from citadelle.deploy import containers
from citadelle.machines.vip import holders, problem
from citadelle.model.cluster import Cluster
from citadelle.model.network import vip
from citadelle.model.topology import Topology

# nft(8) adds these counters to the rules that it lists.
COUNTER = re.compile(r"counter packets \d+ bytes \d+ ")


def vip_table_faults(topology: Topology, node: str, listed: str) -> Iterator[str]:
    """Yield each extra or missing rule in the nftables table of the virtual address."""
    start = f"ip daddr {topology.vip}"
    dnat = [
        f"{start} tcp dport {port} fib daddr type local dnat to {target}"
        for port, target in vip.forwards(topology, node).items()
    ]
    # Each rule appears twice: for remote clients, and for those of the host itself.
    wanted = [*dnat, *dnat]
    wanted += [
        f"{start} ct state established,related accept",
        f"{start} ip protocol != icmp reject",
    ]
    for line in map(str.strip, COUNTER.sub("", listed).splitlines()):
        if line in wanted:
            wanted.remove(line)
        elif line and not line.startswith(("table ", "chain ", "type ", "}")):
            yield f"règle en trop : {line}"
    yield from (f"règle absente : {line}" for line in wanted)


def _virtual_address(cluster: Cluster) -> Finding:
    topology = cluster.topology
    if not topology.vip:
        return conclude([], "VIRTUAL_ADDRESS vide : ni keepalived ni VRRP", "invoke status")
    argv = ("nft", "list", "table", "ip", vip.table(topology))
    names = [vip.container(node) for node in topology.vip_nodes]

    def faults(node: str) -> Iterator[str]:
        return vip_table_faults(topology, node, inside(cluster, vip.container(node), *argv))

    machines = holders(topology, containers.health(cluster))
    found = [*filter(None, [problem(topology, machines)]), *on_each(topology.vip_nodes, faults)]
    good = (
        f"{topology.vip} sur {', '.join(machines)}, ports "
        f"{', '.join(map(str, vip.ports(topology)))} seuls ; {', '.join(names)} : réseau de la "
        "machine, NET_ADMIN et NET_RAW, sans root ; VRRP sans authentification (docs/securite.md)"
    )
    return conclude(found, good, inside_command(cluster, names[0], *argv))


VIP_CONTROLS = (
    Control(
        "CT-30",
        "Adresse virtuelle : un seul porteur, les seuls ports des bases",
        (),
        _virtual_address,
    ),
)

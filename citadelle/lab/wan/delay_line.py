"""Manage the delay line: a sidecar container that delays a node's packets without netem.

`invoke wan --off`, `down` and `destroy` remove it by its labels. If it dies, packets pass undelayed
(``--queue-bypass``), because a failing lab tool must not cut off a site. The packets that it was
holding are lost, as on a link that breaks.
"""

from __future__ import annotations

from dataclasses import replace

from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.oneoff import namespace
from citadelle.clients.oneoff.confined import labels, owned
from citadelle.deploy.images import image_build
from citadelle.lab.wan.cross_site import MARK
from citadelle.lab.wan.link import Link
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology

# The rule uses iptables because some kernels have xt_NFQUEUE but lack nft's `queue` statement.
# Nothing else in the cluster has rules in the namespace's mangle table.
CLEARED = namespace.drop_table("ip mangle")
QUEUE = (
    "iptables",
    "--wait",
    "--table=mangle",
    "--append=INPUT",
    "--match=mark",
    f"--mark={MARK}",
    "--jump=NFQUEUE",
    "--queue-num=0",
    "--queue-bypass",
)
BOUND = "/proc/net/netfilter/nfnetlink_queue"
# A delay line belongs to `invoke wan` or to an injected fault (citadelle/lab/faults/partitions.py).
WAN, CHAOS = "wan", "chaos"
OWNERS = (WAN, CHAOS)
SUFFIX = "-line"
# Python starts within a second, but two slow cores may have to start ten delay lines at once.
READY_SECONDS = 60


def name(topology: Topology, node: str) -> str:
    """Return the container name of a node's delay line."""
    return topology.container(f"{node}{SUFFIX}")


def start_container(cluster: Cluster, node: str, link: Link, owner: str = WAN) -> None:
    """Start the container of a node's delay line, without sending packets through it yet."""
    image = image_build.provide(cluster, "wan")
    network = f"container:{namespace.owner(cluster.topology, node)}"
    # The process limit allows for the dozen threads that `docker exec` starts in the container.
    line = replace(
        namespace.helper(image, network),
        memory_mb=256,
        processes=32,
        labels=labels(cluster, line=owner),
    )
    values = (f"{v:g}" for v in (link.latency_ms, link.jitter_ms, link.loss_percent))
    line.detach(name(cluster.topology, node), "", *values, f"{link.rate_bits:.0f}")


def start(cluster: Cluster, node: str, link: Link, rules: str, owner: str = WAN) -> None:
    """Start a node's delay line, then load the nftables ``rules`` that mark its packets."""
    container = name(cluster.topology, node)
    start_container(cluster, node, link, owner)

    def unbound() -> str | None:
        return None if engine.execute(container, "cat", BOUND).strip() else "file non tenue"

    wait_until(unbound, f"Ligne de {node}", READY_SECONDS, f"Voir « docker logs {container} ».")
    engine.execute(container, *QUEUE)
    engine.execute(container, "nft", "--file", "-", stdin=rules.encode())


def nodes(cluster: Cluster, owner: str = WAN) -> set[str]:
    """Return the nodes that have a delay line of this owner, running or not."""
    return {_node(cluster.topology, container) for container in _containers(cluster, owner)}


def running(cluster: Cluster) -> set[str]:
    """Return the nodes whose `invoke wan` delay line is running."""
    found = engine.containers.find(*_containers(cluster, WAN))
    return {_node(cluster.topology, c.name) for c in found if c.running}


def remove(cluster: Cluster, owner: str = WAN) -> None:
    """Remove every delay line of this owner, running or not."""
    engine.containers.remove(*_containers(cluster, owner))


def _node(topology: Topology, container: str) -> str:
    return topology.short(container).removesuffix(SUFFIX)


def _containers(cluster: Cluster, owner: str) -> list[str]:
    return owned(cluster, "container", line=owner)

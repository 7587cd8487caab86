"""The delay line beside a machine: a side container in its network namespace.

It lives as long as the operator wants it, at most as long as the cluster: `off`, `down` and
`destroy` remove it by its labels. Dead, it lets everything through (``--queue-bypass``): a tool
of the lab that fails must not cut a site. What it held is lost then, as on a line that breaks.
"""

from __future__ import annotations

from dataclasses import replace

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import wait_until
from citadelle.clients import engine, namespace
from citadelle.clients.confined import labels, owned
from citadelle.deploy import images
from citadelle.lab.wan.crossing import MARK
from citadelle.lab.wan.link import Link
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology

# iptables and not nft: a kernel may lack nft's own `queue` and have xt_NFQUEUE (the one that this
# was written on). Nothing else of the cluster has rules in this table of the namespace.
CLEARED = namespace.cleared("ip mangle")
QUEUE = (
    *("iptables", "--wait", "--table=mangle", "--append=INPUT", "--match=mark", f"--mark={MARK}"),
    *("--jump=NFQUEUE", "--queue-num=0", "--queue-bypass"),
)
BOUND = "/proc/net/netfilter/nfnetlink_queue"
# Whose line it is: that of `invoke wan`, or a fault's (citadelle/lab/faults/cuts.py).
WAN, CHAOS = "wan", "chaos"
OWNERS = (WAN, CHAOS)
SUFFIX = "-line"
# Python starts within a second; two slow cores start ten of them at once.
READY_SECONDS = 60


def name(topology: Topology, node: str) -> str:
    """Return the engine's name of a machine's line."""
    return topology.container(f"{node}{SUFFIX}")


def launch(cluster: Cluster, node: str, link: Link, owner: str = WAN) -> None:
    """Start the container of a node's line; no packet goes through it yet."""
    image = images.name(cluster.topology, "wan")
    network = f"container:{namespace.holder(cluster.topology, node)}"
    # `docker exec` starts threads of its own in here, a dozen of them.
    line = replace(
        namespace.helper(image, network),
        memory_mb=256,
        processes=32,
        labels=labels(cluster, line=owner),
    )
    values = (f"{v:g}" for v in (link.latency_ms, link.jitter_ms, link.loss_percent))
    line.detach(name(cluster.topology, node), "", *values, f"{link.rate_bits:.0f}")


def require(topology: Topology) -> None:
    """Raise CitadelleError when the image is not there yet."""
    if "wan" in images.missing(topology):
        raise CitadelleError("L'image de la ligne à retard manque : lancez « invoke build ».")


def start(cluster: Cluster, node: str, link: Link, rules: str, owner: str = WAN) -> None:
    """Start a machine's line; ``rules`` (nft) mark what it delays, once it is ready."""
    container = name(cluster.topology, node)
    launch(cluster, node, link, owner)

    def unbound() -> str | None:
        return None if engine.execute(container, "cat", BOUND).strip() else "file non tenue"

    wait_until(unbound, f"Ligne de {node}", READY_SECONDS, f"Voir « docker logs {container} ».")
    engine.execute(container, *QUEUE)
    engine.execute(container, "nft", "--file", "-", stdin=rules.encode())


def nodes(cluster: Cluster, owner: str = WAN) -> set[str]:
    """Return the machines that have a line of this owner, alive or dead."""
    return {_node(cluster.topology, container) for container in _all(cluster, owner)}


def running(cluster: Cluster) -> set[str]:
    """Return the machines whose line runs."""
    found = engine.containers.find(*_all(cluster, WAN))
    return {_node(cluster.topology, c.name) for c in found if c.running}


def remove(cluster: Cluster, owner: str = WAN) -> None:
    """Remove every line of this owner, alive or dead."""
    engine.containers.remove(*_all(cluster, owner))


def _node(topology: Topology, container: str) -> str:
    return topology.short(container).removesuffix(SUFFIX)


def _all(cluster: Cluster, owner: str) -> list[str]:
    return owned(cluster, "container", line=owner)

"""Partition or slow down a node's network, with an nftables table in its namespace.

Packets are dropped and not rejected, as when a cable is cut. The restore deletes the table. The
container that deletes it first reads its counters, which prove that the fault took effect.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from citadelle.base.errors import CitadelleError
from citadelle.clients.oneoff import namespace
from citadelle.lab.faults.fault import FaultContext
from citadelle.lab.wan import delay_line, netem
from citadelle.lab.wan.cross_site import MARK
from citadelle.lab.wan.link import Link
from citadelle.model.topology import Topology

TABLE = "inet citadelle_chaos"
CLEAR = namespace.drop_table(TABLE)
# The table may be absent, so only the second command decides the exit code.
LIST_THEN_LOAD = f"nft list table {TABLE} 2> /dev/null; nft --file -"
COUNTER = re.compile(r"\bcounter packets (\d+)")
# This tc class is distinct from the one that `invoke wan` uses.
CLASS = "c4a:1"
# A link between continents.
SLOW = Link(latency_ms=100, jitter_ms=20)
# A TLS handshake has larger packets than this.
LARGE_BYTES = 1000


def isolation(topology: Topology) -> str:
    """Cut a pod off from everything except the probes, which connect from the host.

    The probes are not part of the cluster, and only they can show whether the pod accepts writes.
    """
    host, port = topology.gateway_address("pg"), topology.settings.pg_port
    return namespace.table(
        TABLE,
        [f"ip saddr {host} tcp dport {port} accept", "counter drop"],
        [f"ip daddr {host} tcp sport {port} accept", "counter drop"],
    )


def from_etcd(topology: Topology) -> str:
    """Cut a pod from every etcd member, in both directions."""
    return from_nodes(topology, topology.etcd)


def from_nodes(topology: Topology, nodes: Sequence[str]) -> str:
    """Cut a node from others, in both directions."""
    others = namespace.addresses(topology, nodes)
    return namespace.table(
        TABLE, [f"ip saddr {others} counter drop"], [f"ip daddr {others} counter drop"]
    )


def towards(topology: Topology, node: str) -> str:
    """Drop the packets sent to a node; those that come from it still arrive."""
    return namespace.table(
        TABLE, [], [f"ip daddr {namespace.addresses(topology, (node,))} counter drop"]
    )


def lossy(percent: int) -> str:
    """Drop this share of the packets that a node receives, at random."""
    return namespace.table(TABLE, [f"numgen random mod 100 < {percent} counter drop"], [])


def without_large_packets(topology: Topology, nodes: Sequence[str]) -> str:
    """Drop the large packets that come from other nodes, as a tunnel with a wrong MTU does.

    They are dropped on arrival, since a sender's own filter would tell TCP that they never left.
    """
    others = namespace.addresses(topology, nodes)
    return namespace.table(
        TABLE, [f"ip saddr {others} meta length > {LARGE_BYTES} counter drop"], []
    )


def delayed(topology: Topology, source: str) -> str:
    """Mark the packets that come from a primary, for the delay line."""
    came = namespace.addresses(topology, (source,))
    return namespace.table(TABLE, [f"ip saddr {came} counter meta mark set {MARK}"], [])


def classed(topology: Topology, source: str) -> str:
    """Put the packets sent to a primary into the class that netem delays."""
    left = namespace.addresses(topology, (source,))
    return namespace.table(TABLE, [], [f"ip daddr {left} counter meta priority set {CLASS}"])


def apply(context: FaultContext, node: str, text: str) -> None:
    """Load a table into a node's namespace, in one transaction."""
    context.cut.add(node)
    _run(context, node, "nft", "--file", "-", stdin=CLEAR + text)


def apply_briefly(context: FaultContext, node: str, text: str, seconds: float) -> None:
    """Load a table for an exact time; one container does it, since each takes a while to start."""
    context.cut.add(node)
    script = f"nft --file - && sleep {seconds} && nft list table {TABLE}; nft delete table {TABLE}"
    _record_packets(context, node, _run(context, node, "sh", "-c", script, stdin=CLEAR + text))


def slow(context: FaultContext, node: str, source: str) -> None:
    """Delay the packets that a node sends to a primary or, without netem, those from it.

    Either way a commit that waits for the node's answer waits as long.
    """
    context.cut.add(node)
    topology = context.cluster.topology
    if netem.available(context.image):
        apply(context, node, classed(topology, source))
        netem.slow(topology, node, context.image, SLOW, CLASS)
        return
    if node in delay_line.nodes(context.cluster):
        raise CitadelleError(f"« invoke wan » ralentit déjà {node} : « invoke wan --off » d'abord.")
    context.notes.append("noyau sans netem : retard fait par une ligne à retard (NFQUEUE)")
    delay_line.start(context.cluster, node, SLOW, delayed(topology, source), delay_line.CHAOS)


def heal(context: FaultContext) -> None:
    """Remove the faults' table, tc class and delay line from every node that may have them."""
    topology, lines = context.cluster.topology, delay_line.nodes(context.cluster, delay_line.CHAOS)
    for node in sorted(context.cut):
        if namespace.running(namespace.owner(topology, node)):
            removal = CLEAR + (delay_line.CLEARED if node in lines else "")
            listing = _run(context, node, "sh", "-c", LIST_THEN_LOAD, stdin=removal)
            _record_packets(context, node, listing)
            if node in topology.pg:
                netem.restore(topology, node, context.image, CLASS)
    delay_line.remove(context.cluster, delay_line.CHAOS)


def _record_packets(context: FaultContext, node: str, listing: str) -> None:
    """Record the sum of a table's counters, unless the node had no table."""
    if counts := COUNTER.findall(listing):
        context.packets[node] = sum(map(int, counts))


def _run(context: FaultContext, node: str, *argv: str, stdin: str) -> str:
    container = namespace.owner(context.cluster.topology, node)
    return namespace.run(container, context.image, *argv, stdin=stdin)

"""Run nft and tc in a node's network namespace, from a one-off container.

No component then needs NET_ADMIN for this. The rules go in a separate nftables table, so that they
can be removed all at once.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Confined
from citadelle.model.topology import ATTACHED, Topology
from citadelle.model.topology.inventory import LocatedName

LOOPBACK = {"input": 'iif "lo" accept', "output": 'oif "lo" accept'}
HELPER_SECONDS = 60


def table(name: str, incoming: Sequence[str], outgoing: Sequence[str], comment: str = "") -> str:
    """Return an nftables table that applies these rules to all traffic except loopback.

    Priority -300 (raw) puts it before any other table, whatever the state of the connection.
    """
    chains = [f'  comment "{comment}"\n'] if comment else []
    for hook, rules in (("input", incoming), ("output", outgoing)):
        start = f"type filter hook {hook} priority -300; policy accept;"
        lines = "\n    ".join((start, LOOPBACK[hook], *rules))
        chains.append(f"  chain {hook} {{\n    {lines}\n  }}\n")
    return f"table {name} {{\n{''.join(chains)}}}\n"


def drop_table(name: str) -> str:
    """Return nft commands that drop a table if it exists. A new one may follow atomically."""
    return f"table {name} {{}}\ndelete table {name}\n"


def addresses(topology: Topology, nodes: Iterable[str], networks: Iterable[str] = ()) -> str:
    """Return an nft set of the nodes' addresses on these networks (by default, on all)."""
    found = [
        str(topology.address(node, network))
        for node in nodes
        for network in ATTACHED[node.rstrip("0123456789")]
        if not networks or network in networks
    ]
    return f"{{ {', '.join(found)} }}"


def owner(topology: Topology, node: str) -> str:
    """Return the container that owns a node's network namespace: its pause container, or itself."""
    own = f"{node}-net"
    return topology.container(own if own in topology.pause_containers else node)


def running(container: str) -> bool:
    """Tell whether the namespace exists. It disappears, with its rules, when the container dies."""
    return engine.containers.get(container).running


def image(topology: Topology, node: str = "") -> str:
    """Return the ID of the pod image (with nft and tc) that a node currently runs."""
    pod = owner(topology, node or topology.pg[0])
    return engine.containers.get(pod).image_id


def helper(image: str, network: str) -> Confined:
    """Return a container that joins a network with NET_ADMIN as its only capability.

    Injected faults need modules that a server does not load at boot, such as sch_netem. The host's
    network is only ever read, which needs none.
    """
    return Confined(image, network, user=0, rights=["NET_ADMIN"], loads_modules=network != "host")


def run(container: str, image: str, program: str, *argv: str, stdin: str = "") -> str:
    """Run a program of the image in a container's network namespace and return its output."""
    inside = helper(LocatedName(image, engine.where(container)), f"container:{container}")
    return inside.run(program, *argv, stdin=stdin.encode(), seconds=HELPER_SECONDS)

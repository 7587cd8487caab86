"""Delay a node's outgoing packets with the kernel's netem queueing discipline."""

from __future__ import annotations

import json
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv4Network

from citadelle.base.errors import CitadelleError
from citadelle.clients.oneoff import namespace
from citadelle.lab.wan.cross_site import NETWORKS
from citadelle.lab.wan.link import Link
from citadelle.model.topology import Topology

# tc prints this error when the kernel has no netem.
ABSENT = "qdisc kind is unknown"
# The queue length in packets, the same as in the delay line (docker/wan/delay_line.py).
LIMIT = 20_000
# The quantum is explicit because the kernel warns about the one that HTB derives from this rate.
UNBOUND = "rate 32gbit quantum 60000"


def handle(classid: str) -> str:
    """Return the handle of the qdisc that a class belongs to, in tc's notation."""
    return f"{classid.partition(':')[0]}:"


def options(link: Link) -> list[str]:
    """Return the tc-netem(8) arguments for a link, with times in whole microseconds."""
    argv = ["netem", "limit", str(LIMIT)]
    if link.latency_ms:
        argv += ["delay", f"{1000 * link.latency_ms:.0f}us", f"{1000 * link.jitter_ms:.0f}us"]
    if link.loss_percent:
        argv += ["loss", f"{link.loss_percent:g}%"]
    if link.rate_bits:
        argv += ["rate", f"{link.rate_bits:.0f}bit"]
    return argv


def batch(devices: Iterable[str], link: Link, classid: str) -> str:
    """Return a `tc -batch` script that delays one class with netem and leaves the rest unshaped.

    HTB sends unclassified packets directly, and the class's rate exceeds that of any interface.
    """
    lines = []
    for device in devices:
        lines += [
            f"qdisc add dev {device} root handle {handle(classid)} htb",
            f"class add dev {device} parent {handle(classid)} classid {classid} htb {UNBOUND}",
            f"qdisc add dev {device} parent {classid} {' '.join(options(link))}",
        ]
    return "\n".join(lines) + "\n"


def available(image: str) -> bool:
    """Tell whether the kernel has netem, by trying it in a throwaway network namespace."""
    argv = ("qdisc", "add", "dev", "lo", "root", "netem", "limit", "1")
    try:
        namespace.helper(image, "none").run("tc", *argv)
    except CitadelleError as error:
        if ABSENT in str(error):
            return False
        raise
    return True


def slow(topology: Topology, node: str, image: str, link: Link, classid: str) -> None:
    """Delay the packets that a node sends in a class (major:minor) on the inter-node networks."""
    container = namespace.owner(topology, node)
    output = namespace.run(container, image, "ip", "-json", "-4", "addr", "show")
    commands = batch(devices(topology, output), link, classid)
    namespace.run(container, image, "tc", "-batch", "-", stdin=commands)


def restore(topology: Topology, node: str, image: str, classid: str) -> None:
    """Remove the class's root qdisc from every interface of the node."""
    container = namespace.owner(topology, node)
    shown = namespace.run(container, image, "tc", "-json", "qdisc", "show")
    ours = (row for row in json.loads(shown) if row["handle"] == handle(classid))
    lines = [f"qdisc del dev {row['dev']} root" for row in ours]
    if lines:
        namespace.run(container, image, "tc", "-batch", "-", stdin="\n".join(lines) + "\n")


def devices(topology: Topology, output: str) -> list[str]:
    """Return the interfaces on the inter-node networks, from the output of `ip -json addr`."""
    subnets = [topology.subnets[network] for network in NETWORKS]
    return [
        str(row["ifname"])
        for row in json.loads(output)
        for address in row["addr_info"]
        if any(_within(address["local"], subnet) for subnet in subnets)
    ]


def _within(address: str, subnet: IPv4Network) -> bool:
    return IPv4Address(address) in subnet

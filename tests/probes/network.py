"""List the cluster's listeners and check which of them a container can reach."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import ip_network

from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Confined
from citadelle.model.network.listeners import listeners_of
from citadelle.model.topology import Topology
from tests.probes import containers
from tests.probes.kernel import Place

NOBODY = 65534

# This script tries all the addresses at once and prints those that answer. An allowed connection
# takes milliseconds, so a timeout means that the packet was dropped.
SCRIPT = """
import asyncio, sys

async def reach(place):
    try:
        await asyncio.wait_for(asyncio.open_connection(*place.split(":")), 2)
        print(place)
    except OSError:
        pass

async def main():
    await asyncio.gather(*map(reach, sys.argv[1:]))

asyncio.run(main())
"""


def reached(topology: Topology, container: str, listen_addresses: Iterable[Place]) -> set[Place]:
    """Return the addresses that accept a TCP connection from a container's network namespace."""
    network = f"container:{topology.container(container)}"
    keeper = f"{topology.keeper(container.partition('-')[0])}-log"
    inside = Confined(containers.image_of(topology, keeper), network, user=NOBODY)
    words = (f"{address}:{port}" for address, port in listen_addresses)
    lines = inside.run("/usr/bin/python3", "-c", SCRIPT, *words).split()
    return {(address, int(port)) for address, port in (line.split(":") for line in lines)}


def listeners(topology: Topology, *kinds: str) -> set[Place]:
    """Return the addresses of the listeners of some node kinds, such as ``etcd`` and ``pg``."""
    found = set()
    for listener in listeners_of(topology):
        if listener.kind in kinds:
            port = getattr(topology.settings, listener.port.lower())
            for node in topology.of(listener.kind):
                found |= _addresses(topology, node, listener.network, port)
    return found


def _addresses(topology: Topology, node: str, network: str, port: int) -> set[Place]:
    """Return a node's own address and, on several machines, the port that its server publishes."""
    own = (str(topology.address(node, network)), port)
    return {own, (topology.machine(node).address, port)} if topology.several else {own}


def entrances(topology: Topology) -> set[Place]:
    """Return every port that applications and PgBouncer use, at each address of its node."""
    s = topology.settings
    balancers = (s.haproxy_rw_port, s.haproxy_ro_port, s.haproxy_admin_port)
    rows = [(node, port) for node in topology.haproxy for port in balancers]
    rows += [(node, s.pgbouncer_port) for node in topology.pgbouncer]
    return {
        place
        for node, port in rows
        for network in ("pool", "front")
        for place in _addresses(topology, node, network, port)
    }


def bridge() -> str:
    """Return the host's address on the default bridge, which exists without any cluster."""
    (found,) = engine.api.inspect("network", "bridge")
    return str(ip_network(found["IPAM"]["Config"][0]["Subnet"])[1])

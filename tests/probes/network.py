"""List the cluster's listeners and check which of them a container can reach."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import ip_network

from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Confined
from citadelle.deploy import images
from citadelle.model.network.listeners import LISTENERS
from citadelle.model.topology import Topology
from tests.laboratory import HAPROXY, PGBOUNCER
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
    inside = Confined(images.name(topology, "log"), network, user=NOBODY)
    words = (f"{address}:{port}" for address, port in listen_addresses)
    lines = inside.run("/usr/bin/python3", "-c", SCRIPT, *words).split()
    return {(address, int(port)) for address, port in (line.split(":") for line in lines)}


def listeners(topology: Topology, *kinds: str) -> set[Place]:
    """Return the listeners of some node kinds: ``etcd``, ``pg``, ``haproxy``, ``pgbouncer``."""
    chosen = [listener for listener in LISTENERS if listener.kind in kinds]
    return {
        (place.host, place.port)
        for listener in chosen
        for place in listener.listen_addresses(topology)
    }


def entrances(topology: Topology) -> set[Place]:
    """Return every port that applications and PgBouncer use, on each of its node's networks."""
    s = topology.settings
    balancers = (s.haproxy_rw_port, s.haproxy_ro_port, s.haproxy_admin_port)
    rows = [(node, n, p) for node in HAPROXY for n in ("pool", "front") for p in balancers]
    rows += [(node, n, s.pgbouncer_port) for node in PGBOUNCER for n in ("pool", "front")]
    return {(str(topology.address(node, network)), port) for node, network, port in rows}


def bridge() -> str:
    """Return the host's address on the default bridge, which exists without any cluster."""
    (found,) = engine.api.inspect("network", "bridge")
    return str(ip_network(found["IPAM"]["Config"][0]["Subnet"])[1])

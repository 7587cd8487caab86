"""Test that a cluster published on loopback (BIND_ADDRESS) serves only this machine.

A neighbour that uses this machine as a router reaches the containers' own addresses if the engine
forwards its packets (20.10 does, newer ones may not), so the services must refuse it.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from citadelle.clients import engine
from citadelle.clients.oneoff import namespace
from citadelle.deploy import compose
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.confined import Confined
from tests.target import HAPROXY, PGBOUNCER

SCRIPT = Path(__file__).with_name("_neighbour.py")
LIFE_SECONDS = 120
# A veth pair links the two machines, with documentation addresses (RFC 5737).
CABLE, ROUTER, NEIGHBOUR = "citadelle-test", "198.51.100.1", "198.51.100.2"
# Nothing listens on this port of the host, so its refusal shows that the link works.
CLOSED = (ROUTER, 9, False)
# A client is served if PostgreSQL accepts its SSLRequest, or the page completes TLS.
SERVED = ("S", "TLSv1.3")
PLUG = f"""
ip link add {CABLE} type veth peer name eth0 netns "$1"
ip address add {ROUTER}/30 dev {CABLE}
ip link set {CABLE} up
"""
ROUTE = f"""
ip address add {NEIGHBOUR}/30 dev eth0
ip link set eth0 up
ip route add default via {ROUTER}
"""


@pytest.fixture
def neighbour(cluster: Cluster, topology: Topology) -> Iterator[str]:
    """A container outside the engine's networks, linked to the host by a veth pair."""
    if topology.only_from is None:
        pytest.skip("le cluster publie ses ports pour d'autres machines")
    name, pod = topology.container("voisin"), namespace.image(topology)
    options = ["--detach", f"--name={name}"]
    # It runs as root without capabilities, so that the next container can reach its namespace in
    # /proc.
    machine = Confined(compose.tools_image(cluster, topology.machines[0]), user=0, options=options)
    machine.run("sleep", str(LIFE_SECONDS))
    try:
        pid = str(engine.api.inspect("container", name)[0]["State"]["Pid"])
        Confined(pod, "host", 0, ["NET_ADMIN"], options=["--pid=host"]).run(
            "sh", "-euc", PLUG, "sh", pid
        )
        namespace.run(name, pod, "sh", "-euc", ROUTE)
        yield name
    finally:
        engine.cli.docker("rm", "--force", name)


def test_neighbour_is_turned_away(topology: Topology, neighbour: str) -> None:
    """Every published service must refuse it, even if the engine forwards its packets."""
    s = topology.settings
    rows = [
        *((node, s.haproxy_rw_port, False) for node in HAPROXY),
        *((node, s.haproxy_ro_port, False) for node in HAPROXY),
        *((node, s.haproxy_admin_port, True) for node in HAPROXY),
        *((node, s.pgbouncer_port, False) for node in PGBOUNCER),
    ]
    places = [(str(topology.address(node, "front")), port, tls) for node, port, tls in rows]
    orders = json.dumps([CLOSED, *places])
    cable, *said = json.loads(
        engine.execute(neighbour, "python3", "-", orders, stdin=SCRIPT.read_bytes())
    )

    assert cable == "ConnectionRefusedError"
    assert [row for row, word in zip(rows, said, strict=True) if word in SERVED] == []

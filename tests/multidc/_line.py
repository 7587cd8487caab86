"""Measure a network link: connection times, datagram loss and throughput.

Each end is a test container in a machine's network namespace, so that it sees the link as that
machine's components do.
"""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace

from citadelle.base.waiting import wait_until
from citadelle.base.workspace import origin
from citadelle.clients import engine
from citadelle.clients.oneoff import namespace
from citadelle.deploy import images
from citadelle.model.topology import Topology
from tests.confined import Confined

# No component uses this port. It is below the ephemeral range (32768), where the engine's DNS
# resolver picks its own.
PORT = 19999
READY_SECONDS = 30
# This leaves time to retransmit a lost SYN several times.
CONNECT_SECONDS = 10
# A lossy link may drop an answer several times, and each retransmission waits twice as long.
ANSWER_SECONDS = 60
# The datagram count is final once it has not changed for the first duration, which exceeds any
# emulated delay. The second duration limits the whole wait.
STILL_SECONDS, SETTLING_SECONDS = 0.5, 5.0
# This server counts datagrams. It reads each TCP connection to its end, then sends that count.
SERVER = f"""
import socket, threading
udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
udp.bind(("", {PORT}))
seen = set()
def count():
    while True:
        seen.add(udp.recv(64))
threading.Thread(target=count, daemon=True).start()
with socket.create_server(("", {PORT}), backlog=64) as tcp:
    print("ready", flush=True)
    while True:
        peer, _ = tcp.accept()
        with peer:
            while peer.recv(1 << 16):
                pass
            peer.sendall(str(len(seen)).encode())
"""
CLIENT = f"""
import json, socket, sys, time
where, connections, datagrams, size = (sys.argv[1], {PORT}), *map(int, sys.argv[2:])
def elapsed(action):
    start = time.monotonic()
    action()
    return time.monotonic() - start
def connect():
    socket.create_connection(where, {CONNECT_SECONDS}).close()
times = [elapsed(connect) for _ in range(connections)]
def total():
    with socket.create_connection(where, {CONNECT_SECONDS}) as peer:
        peer.settimeout({ANSWER_SECONDS})
        peer.shutdown(socket.SHUT_WR)
        return int(peer.recv(64))
def settled():
    seen, since = total(), time.monotonic()
    end = since + {SETTLING_SECONDS}
    while since + {STILL_SECONDS} > time.monotonic() < end:
        time.sleep(0.1)  # between two questions; the two delays above decide
        if (now := total()) != seen:
            seen, since = now, time.monotonic()
    return seen
arrived = 0
if datagrams:
    before = total()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        for number in range(datagrams):
            udp.sendto(f"{{time.monotonic()}} {{number}}".encode(), where)
            time.sleep(0.002)  # a pace that fills no socket buffer: what lacks was lost on the line
    arrived = settled() - before
seconds = 0.0
if size:
    with socket.create_connection(where, {CONNECT_SECONDS}) as peer:
        def transfer():
            peer.sendall(bytes(size))
            peer.shutdown(socket.SHUT_WR)
            peer.recv(64)
        seconds = elapsed(transfer)
print(json.dumps({{"times": times, "arrived": arrived, "seconds": seconds}}))
"""


@dataclass(frozen=True)
class Measured:
    """The connection times and transfer time in seconds, and the number of datagrams received."""

    times: list[float]
    arrived: int
    seconds: float


class Ends:
    """The measurement servers and clients that run beside a cluster's nodes."""

    def __init__(self, topology: Topology) -> None:
        self.topology = topology

    def measure(
        self, source: str, target: str, *, connections: int = 0, datagrams: int = 0, size: int = 0
    ) -> Measured:
        """Measure the link from one node to another on the `pg` network."""
        address = str(self.topology.address(target, "pg"))
        numbers = (str(connections), str(datagrams), str(size))
        said = self._beside(source).run("python3", "-c", CLIENT, address, *numbers)
        return Measured(**json.loads(said))

    def from_host(self, target: str) -> float:
        """Return the shortest of a few connections from this process, in seconds."""
        where = (str(self.topology.address(target, "pg")), PORT)
        times = []
        for _ in range(5):
            start = time.monotonic()
            socket.create_connection(where, CONNECT_SECONDS).close()
            times.append(time.monotonic() - start)
        return min(times)

    @contextmanager
    def serving(self, *nodes: str) -> Iterator[None]:
        """Run a measurement server beside each of these nodes during the block."""
        names = [self._name(node) for node in nodes]
        try:
            for node, name in zip(nodes, names, strict=True):
                server = self._beside(node)
                # The container is kept if it fails, so that `_ready` can show its log.
                replace(server, labels={"origin": origin()}).detach(name, "python3", "-c", SERVER)
                wait_until(lambda: self._ready(name), f"Mesure sur {node}", READY_SECONDS)  # noqa: B023  # asked at once
            yield
        finally:
            for name in names:
                engine.cli.docker("rm", "--force", name)

    def _ready(self, name: str) -> str | None:
        said = engine.logs(name)
        return None if said == "ready\n" else f"pas encore à l'écoute : {said}"

    def _name(self, node: str) -> str:
        return self.topology.container(f"{node}-measure")

    def _beside(self, node: str) -> Confined:
        """Return a container in a machine's network."""
        network = f"container:{namespace.owner(self.topology, node)}"
        return Confined(images.name(self.topology, "tools"), network)

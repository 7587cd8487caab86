"""Send the positive control: a clear-text canary and PROXY header on every network."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterator

from citadelle.base.progress import wait_until
from citadelle.clients import engine
from citadelle.clients.confined import Confined, labels
from citadelle.deploy import images
from citadelle.lab.wire.canaries import PROXY_V2
from citadelle.model.cluster import Cluster
from citadelle.model.settings import FIELDS
from citadelle.model.topology import Topology
from citadelle.model.topology.networks import NETWORKS

# The witness uses the first port from this one that the cluster does not use.
WITNESS_FIRST_PORT = 9999
WITNESS_START_SECONDS = 20.0


def witness_port(topology: Topology) -> int:
    """Return the witness's TCP port."""
    kinds = {name: field.metadata["kind"] for name, field in FIELDS.items()}
    taken = {
        getattr(topology.settings, name.lower())
        for name, kind in kinds.items()
        if kind.startswith("port/")
    }
    return next(number for number in range(WITNESS_FIRST_PORT, 65536) if number not in taken)


def send_witness(cluster: Cluster, canary: bytes) -> None:
    """Send the witness, a PROXY header and the canary in clear text, on every network."""
    with _echo_server(cluster) as addresses:
        for address in addresses.values():
            _send_until_echoed(address, witness_port(cluster.topology), PROXY_V2 + canary + b"\n")


@contextlib.contextmanager
def _echo_server(cluster: Cluster) -> Iterator[dict[str, str]]:
    """Run the witness's echo server, and yield its address on each network."""
    name = cluster.topology.container("temoin")
    image = images.name(cluster.topology, "tools")
    listener = Confined(image, f"{cluster.name}_{NETWORKS[0]}", name=name, labels=labels(cluster))
    # The server echoes its input, so that both directions carry the canary.
    listener.spawn(
        "socat", f"TCP-LISTEN:{witness_port(cluster.topology)},fork,reuseaddr", "EXEC:cat"
    )
    try:
        for network in NETWORKS[1:]:
            engine.networks.connect(f"{cluster.name}_{network}", name)
        attached = engine.containers.get(name).addresses
        yield {network: attached[f"{cluster.name}_{network}"] for network in NETWORKS}
    finally:
        engine.containers.remove(name)


def _send_until_echoed(address: str, number: int, payload: bytes) -> None:
    def missing() -> str | None:
        try:
            with socket.create_connection((address, number), WITNESS_START_SECONDS) as connection:
                connection.sendall(payload)
                return None if connection.recv(len(payload)) else "pas d'écho"
        except OSError as error:
            return str(error)

    wait_until(missing, f"Témoin en clair ({address})", WITNESS_START_SECONDS)

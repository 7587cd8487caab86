"""Capture every packet of a cluster to one pcap file per network.

One tcpdump runs per bridge, in a container on the host's network namespace. A container attached
to the network itself would see only the packets addressed to it.
"""

from __future__ import annotations

import contextlib
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Confined, labels
from citadelle.deploy import images
from citadelle.model.cluster import Cluster
from citadelle.model.topology import NETWORKS, Topology

# The scenario takes two minutes; this limit stops a capture that was abandoned.
MAX_SECONDS = 900
# This is about 2 GB at the packet size seen while a replica is rebuilt.
MAX_PACKETS = 1_000_000
# tcpdump opens its interface within a second, and writes its last packets within another.
START_SECONDS = 30.0
STOP_SECONDS = 30.0
# The end marker is searched in this tail of the file, which holds seconds of heavy traffic.
TAIL_BYTES = 16 << 20
# The kernel buffer of each capture (`-B`), in KiB, must be large enough to absorb a burst.
BUFFER_KIB = 65536
DROPPED = re.compile(r"(\d+) packets? dropped by kernel")


@dataclass(frozen=True)
class Tap:
    """One running capture."""

    network: str
    container: str
    process: subprocess.Popen[bytes]
    packets: Path
    messages: Path


@contextlib.contextmanager
def capturing(cluster: Cluster, directory: Path, end_marker: bytes) -> Iterator[dict[str, Path]]:
    """Capture during the ``with`` block; yield each network's file, complete after the block.

    The block must end by sending ``end_marker`` in clear text on every network. Once the marker is
    in a file, so are all earlier packets: the kernel delivers them in order but up to a second
    late, and discards those that it still holds when tcpdump exits.

    Raises:
        CitadelleError: when a capture does not start, ended before the body did, or lost packets.
    """
    directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    taps: list[Tap] = []
    try:
        taps += [_open(cluster, network, directory) for network in NETWORKS]
        for tap in taps:
            _wait_listening(tap)
        yield {tap.network: tap.packets for tap in taps}
        ended = [tap for tap in taps if tap.process.poll() is not None]
        for tap in taps:
            _wait_for_marker(tap, end_marker)
    finally:
        for tap in taps:
            _close(tap)
    if ended:
        raise CitadelleError(
            f"Capture de « {ended[0].network} » finie avant le scénario "
            f"(bornes : {MAX_SECONDS} s, {MAX_PACKETS} paquets) : {_messages(ended[0])}"
        )
    for tap in taps:
        _require_no_drops(tap)


def bridge(topology: Topology, network: str) -> str:
    """Return the host's bridge interface for a network."""
    return engine.networks.get(f"{topology.settings.cluster_name}_{network}").bridge


def _open(cluster: Cluster, network: str, directory: Path) -> Tap:
    name = cluster.topology.container(f"capture-{network}")
    image = images.name(cluster.topology, "tools")
    container = Confined(
        image,
        "host",
        user=0,
        rights=["NET_RAW"],
        name=name,
        memory_mb=256,
        processes=8,
        labels=labels(cluster),
        logged=False,  # the packets go to standard output
    )
    tcpdump = ["tcpdump", "-i", bridge(cluster.topology, network), "-w", "-", "-U", "-s", "0"]
    tcpdump += ["-B", str(BUFFER_KIB), "-c", str(MAX_PACKETS), "-Z", "root"]
    argv = container.command("timeout", "--signal=INT", str(MAX_SECONDS), *tcpdump)
    packets, messages = directory / f"{network}.pcap", directory / f"{network}.log"
    with packets.open("wb") as out, messages.open("wb") as errors:
        process = subprocess.Popen(argv, stdout=out, stderr=errors)
    return Tap(network, name, process, packets, messages)


def _wait_listening(tap: Tap) -> None:
    def missing() -> str | None:
        return None if "listening on" in _messages(tap) else _messages(tap) or "muette"

    wait_until(missing, f"Capture de « {tap.network} »", START_SECONDS)


def _wait_for_marker(tap: Tap, marker: bytes) -> None:
    def missing() -> str | None:
        with tap.packets.open("rb") as file:
            file.seek(max(0, tap.packets.stat().st_size - TAIL_BYTES))
            return None if marker in file.read() else f"{tap.packets.stat().st_size} octets"

    wait_until(missing, f"Derniers mots dans la capture de « {tap.network} »", STOP_SECONDS)


def _close(tap: Tap) -> None:
    if tap.process.poll() is None:
        engine.containers.kill(tap.container, signal="INT")
    try:
        tap.process.wait(STOP_SECONDS)
    except subprocess.TimeoutExpired:
        tap.process.kill()
        engine.containers.remove(tap.container)
        raise CitadelleError(
            f"La capture de « {tap.network} » ne s'arrête pas : {_messages(tap)}"
        ) from None


def _require_no_drops(tap: Tap) -> None:
    """Raise CitadelleError unless tcpdump reports that the kernel dropped no packet."""
    found = DROPPED.search(_messages(tap))
    if found is None or int(found[1]):
        raise CitadelleError(
            f"Capture de « {tap.network} » incomplète ({_messages(tap)}) : relancez, sur une "
            "machine moins chargée."
        )


def _messages(tap: Tap) -> str:
    """Return tcpdump's own messages on one line."""
    return " ".join(tap.messages.read_text(errors="replace").split())

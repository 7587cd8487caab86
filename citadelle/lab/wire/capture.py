"""Every packet of every network of a cluster, to one file per network, while something runs.

One tcpdump per bridge, in containers that share the machine's network namespace: a container
attached to the network itself would only see what is sent to it.
"""

from __future__ import annotations

import contextlib
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import wait_until
from citadelle.clients import engine
from citadelle.clients.confined import Confined, labels
from citadelle.deploy import images
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.networks import NETWORKS

# A scenario takes two minutes; a capture that nobody ends, ends by itself.
MAX_SECONDS = 900
# About two gigabytes at the size of the packets of a replica's rebuilding.
MAX_PACKETS = 1_000_000
# tcpdump opens its interface within a second, and writes its last packets within another.
START_SECONDS = 30.0
STOP_SECONDS = 30.0
# How far from its end a file is searched for the last words: seconds of a busy network.
TAIL_BYTES = 16 << 20
# Kernel buffer of each capture, in KiB: a burst must not be lost (`-B`).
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
def capturing(cluster: Cluster, directory: Path, last_words: bytes) -> Iterator[dict[str, Path]]:
    """Capture while the body runs; yield the file of each network, complete afterwards.

    ``last_words`` are what the body sends in clear on every network at its very end: once they
    are in a file, so is everything before them (the kernel hands packets over in order, but up
    to a second late, and what it still holds when tcpdump ends is lost).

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
            _wait_for(tap, last_words)
    finally:
        for tap in taps:
            _close(tap)
    if ended:
        raise CitadelleError(
            f"Capture de « {ended[0].network} » finie avant le scénario "
            f"(bornes : {MAX_SECONDS} s, {MAX_PACKETS} paquets) : {_said(ended[0])}"
        )
    for tap in taps:
        _demand_every_packet(tap)


def bridge(topology: Topology, network: str) -> str:
    """Return the machine's interface that carries a network."""
    return engine.networks.get(f"{topology.settings.cluster_name}_{network}").bridge


def _open(cluster: Cluster, network: str, directory: Path) -> Tap:
    name = cluster.topology.container(f"capture-{network}")
    image = images.name(cluster.topology, "tools")
    listener = Confined(
        image,
        "host",
        user=0,
        rights=["NET_RAW"],
        name=name,
        memory_mb=256,
        processes=8,
        labels=labels(cluster),
        logged=False,  # the packets leave by standard output
    )
    tcpdump = ["tcpdump", "-i", bridge(cluster.topology, network), "-w", "-", "-U", "-s", "0"]
    tcpdump += ["-B", str(BUFFER_KIB), "-c", str(MAX_PACKETS), "-Z", "root"]
    argv = listener.command("timeout", "--signal=INT", str(MAX_SECONDS), *tcpdump)
    packets, messages = directory / f"{network}.pcap", directory / f"{network}.log"
    with packets.open("wb") as out, messages.open("wb") as errors:
        process = subprocess.Popen(argv, stdout=out, stderr=errors)
    return Tap(network, name, process, packets, messages)


def _wait_listening(tap: Tap) -> None:
    def missing() -> str | None:
        return None if "listening on" in _said(tap) else _said(tap) or "muette"

    wait_until(missing, f"Capture de « {tap.network} »", START_SECONDS)


def _wait_for(tap: Tap, words: bytes) -> None:
    def missing() -> str | None:
        with tap.packets.open("rb") as file:
            file.seek(max(0, tap.packets.stat().st_size - TAIL_BYTES))
            return None if words in file.read() else f"{tap.packets.stat().st_size} octets"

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
            f"La capture de « {tap.network} » ne s'arrête pas : {_said(tap)}"
        ) from None


def _demand_every_packet(tap: Tap) -> None:
    """A proof over packets that were lost proves nothing."""
    found = DROPPED.search(_said(tap))
    if found is None or int(found[1]):
        raise CitadelleError(
            f"Capture de « {tap.network} » incomplète ({_said(tap)}) : relancez, sur une machine "
            "moins chargée."
        )


def _said(tap: Tap) -> str:
    """Return tcpdump's own messages on one line."""
    return " ".join(tap.messages.read_text(errors="replace").split())

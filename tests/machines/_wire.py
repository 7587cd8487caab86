"""Capture the traffic between the laboratory's machines on the bridge that links them."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from citadelle.clients.postgres import CANCEL_REQUESTS, SSL_REQUEST
from citadelle.lab.wire import packets
from citadelle.lab.wire.streams import Stream, Streams
from tests.machine import child

# This script writes a pcap file (pcap-savefile(5)). In promiscuous mode, the bridge also shows the
# frames that it only forwards.
LISTEN = """
import signal, socket, struct, sys, time
wire = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.ntohs(3))
wire.bind(("lan", 0))
wire.setsockopt(263, 1, struct.pack("iHH8s", socket.if_nametoindex("lan"), 1, 0, b""))
wire.setsockopt(socket.SOL_SOCKET, 33, 64 << 20)
# Told to stop, it still writes what the kernel already holds.
signal.signal(signal.SIGTERM, lambda *_: wire.setblocking(False))
out = sys.stdout.buffer
out.write(struct.pack("<IHHIIII", 0xA1B2C3D4, 2, 4, 0, 0, 262144, 1))
print("listening", file=sys.stderr, flush=True)
while True:
    try:
        frame = wire.recv(262144)
    except BlockingIOError:
        break
    now = time.time()
    out.write(struct.pack("<IIII", int(now), int(now % 1 * 1e6), len(frame), len(frame)) + frame)
"""
OPENINGS = (b"\x16\x03", SSL_REQUEST, *CANCEL_REQUESTS, b"SSH-")


class Ignored:
    """A stream reader that discards everything, since the stream keeps its own first bytes."""

    def feed(self, data: bytes) -> None:
        """Discard the data."""

    def gap(self) -> None:
        """Ignore a gap in the capture."""

    def finish(self) -> None:
        """Ignore the end of the stream."""


@contextmanager
def captured(switch: int, path: Path) -> Iterator[None]:
    """Write every frame into a file while the body runs."""
    argv = ["nsenter", f"--target={child(switch)}", "--net", sys.executable, "-c", LISTEN]
    with (
        path.open("wb") as file,
        subprocess.Popen(argv, stdout=file, stderr=subprocess.PIPE, text=True) as listener,
    ):
        assert listener.stderr
        assert listener.stderr.readline() == "listening\n"
        try:
            yield
        finally:
            listener.terminate()


def streams(path: Path, ports: frozenset[int]) -> list[Stream[Ignored]]:
    """Return every TCP connection of a capture."""
    found = Streams(lambda _ends, _late: (Ignored(), Ignored()), ports)
    for packet in packets.read(path):
        if isinstance(packet, packets.Segment):
            found.feed(packet)
    return found.finish()


def in_clear(stream: Stream[Ignored]) -> bool:
    """Tell whether the client's first bytes are none of the accepted ``OPENINGS``."""
    said = bytes(stream.up.first)
    return not stream.opened_before and bool(said) and not said.startswith(OPENINGS)

"""Read containers' output with pauses longer than the two seconds for which Docker waits."""

import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, streams
from citadelle.clients.oneoff import namespace
from citadelle.clients.oneoff.confined import UNLISTED, Confined

CONTENT = random.Random(50).randbytes(8 << 20)  # noqa: S311  # no secret
PAUSE_SECONDS = 4
# Output is lost if the program exits while every buffer is full, so these sizes straddle their sum.
SIZES = range(2_000_000, 7_000_000, 200_000)
PROGRAM = ("sh", "-c", "cat; exit 3")


def _read(line, size):
    """Pause twice, read the rest, and return how many bytes are missing."""
    received = bytearray()

    def read():
        sent = CONTENT[:size]
        with streams.pipe_through("cat", line, lambda to: to.write(sent), by_block=True) as blocks:
            for number, block in enumerate(blocks):
                received.extend(block)
                time.sleep(PAUSE_SECONDS if number < 2 else 0)

    with pytest.raises(CitadelleError, match="cat a échoué"):
        read()
    assert CONTENT.startswith(received)
    return size - len(received)


def missing_bytes(cluster, node):
    """Stream each size through `run` and `exec` on a node's machine; return the short ones."""
    one_off = Confined(namespace.image(cluster.topology, node), logged=False, labels=UNLISTED)
    lines = {
        "run": one_off.stream_command(*PROGRAM),
        "exec": engine.stream_command(cluster.topology.container(node), *PROGRAM),
    }
    cases = [(way, size) for way in lines for size in SIZES]
    with ThreadPoolExecutor(10) as pool:
        missing = pool.map(lambda case: _read(lines[case[0]], case[1]), cases)
        return [(*case, count) for case, count in zip(cases, missing, strict=True) if count]

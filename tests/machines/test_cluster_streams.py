"""Test that dumps and exports streamed through each engine are complete, even for a slow reader."""

import random
import time

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, streams
from citadelle.clients.oneoff import namespace
from citadelle.clients.oneoff.confined import Confined

CONTENT = random.Random(50).randbytes(8 << 20)  # noqa: S311  # no secret


@pytest.mark.parametrize("node", ["pg1", "pg2"])
@pytest.mark.parametrize("way", ["run", "exec"])
def test_stream_is_whole(cluster, node, way):
    """The program exits long before its output is read, and its exit code must still arrive."""
    program = ("sh", "-c", "cat; exit 3")
    line = engine.exec_command(cluster.topology.container(node), *program, stdin=True)
    if way == "run":
        box = Confined(namespace.image(cluster.topology, node), logged=False, init=True)
        line = box.command(*program, stdin=True)
    received = bytearray()

    def read():
        with streams.pipe_through("cat", line, lambda entry: entry.write(CONTENT)) as lines:
            for number, one in enumerate(lines):
                received.extend(one)
                time.sleep(0 if number % 1000 else 0.05)

    with pytest.raises(CitadelleError, match="cat a échoué"):
        read()
    assert (len(received), hash(bytes(received))) == (len(CONTENT), hash(CONTENT))


@pytest.mark.parametrize("node", ["pg1", "pg2"])
def test_output_through_the_engine_api_is_whole(cluster, node):
    text = CONTENT[: 4 << 20].hex()
    said = engine.execute(cluster.topology.container(node), "cat", stdin=text.encode())

    assert (len(said), hash(said)) == (len(text), hash(text))

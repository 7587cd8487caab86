"""Test that dumps and exports streamed through each engine are complete, even for a slow reader."""

import pytest

from citadelle.clients import engine
from tests.probes import slow_reader


@pytest.mark.parametrize("node", ["pg1", "pg2"])
def test_stream_is_whole(cluster, node):
    """One server has Podman and the other Docker, and both are reached through SSH."""
    assert slow_reader.missing_bytes(cluster, node) == []


@pytest.mark.parametrize("node", ["pg1", "pg2"])
def test_output_through_the_engine_api_is_whole(cluster, node):
    text = slow_reader.CONTENT[: 4 << 20].hex()
    said = engine.execute(cluster.topology.container(node), "cat", stdin=text.encode())

    assert (len(said), hash(said)) == (len(text), hash(text))

"""The arena: a cluster of its own, where these tests stop, cut and kill what they like."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.lab.faults import containers
from citadelle.model.cluster import Cluster
from tests.arena import raised
from tests.resilience._scene import Scene


@pytest.fixture(scope="session")
def arena() -> Iterator[Cluster]:
    """One for the session."""
    with raised("chaos") as arena:
        yield arena


@pytest.fixture
def scene(arena):
    """Whatever the test stopped is started again, and the cluster must heal by itself."""
    found = Scene(Cluster.load(arena.home))
    yield found
    containers.revive(found)
    found.wait_healthy()
    found.write("DROP TABLE kept")

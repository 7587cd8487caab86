"""Provide the arena: a cluster in which these tests may stop, isolate and kill any node."""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from citadelle.lab.faults import containers
from citadelle.model.cluster import Cluster
from tests.arena import raised
from tests.multidc._sites import with_env
from tests.resilience._scene import Scene


@pytest.fixture(scope="session")
def arena() -> Iterator[Cluster]:
    """One cluster for the whole session."""
    with raised("chaos") as arena:
        yield arena


@pytest.fixture(scope="session")
def last_test():
    """Whether the last test ended by seeing the cluster fully healthy."""
    return SimpleNamespace(ended_healthy=False)


@pytest.fixture(autouse=True)
def known_healthy(last_test):
    """Whether the previous test ended healthy. The flag is cleared, as any test may do harm."""
    healthy, last_test.ended_healthy = last_test.ended_healthy, False
    return healthy


@pytest.fixture
def remote_may_be_synchronous(arena):
    """Give the arena the default REMOTE_REPLICATION, for a test that marks it as used."""
    with with_env(arena, REMOTE_REPLICATION="secours"):
        yield


@pytest.fixture
def scene(arena, known_healthy, last_test):
    """A healthy cluster. The teardown restarts what the test stopped, and waits for health."""
    found = Scene(Cluster.load(arena.home), healthy=known_healthy)
    yield found
    containers.revive(found)
    found.wait_healthy()
    found.write("DROP TABLE kept")
    last_test.ended_healthy = True

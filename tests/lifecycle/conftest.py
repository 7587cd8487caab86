"""A dedicated cluster, which the lifecycle tests interrupt, change and destroy."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.base.workspace import Home
from citadelle.lab import sandbox
from citadelle.model.cluster import Cluster
from tests.probes.network import bridge


@pytest.fixture(scope="session")
def home() -> Iterator[Home]:
    """A home with settings and certificates; nothing is started yet."""
    # Bind as for remote clients, since the cluster sees loopback clients at another address.
    place = sandbox.prepare("lifecycle", BIND_ADDRESS=bridge()).home
    yield place
    sandbox.remove(place)


@pytest.fixture
def cluster(home: Home) -> Cluster:
    """The cluster, reloaded for each test because the tests change its ``.env``."""
    return Cluster.load(home)

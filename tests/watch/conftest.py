"""A fixture for the running cluster's Prometheus."""

from __future__ import annotations

import pytest

from citadelle.clients.prometheus import Prometheus
from citadelle.model.cluster import Cluster


@pytest.fixture(scope="session")
def prometheus(cluster: Cluster) -> Prometheus:
    """Return a client for the cluster's Prometheus."""
    return Prometheus(cluster)

"""Fixtures that call etcd as each of its users."""

from __future__ import annotations

import pytest

from citadelle.model.cluster import Cluster
from tests.probes import etcd
from tests.probes.etcd import Caller


@pytest.fixture(scope="session")
def nobody(cluster: Cluster) -> Caller:
    """A caller that has a valid certificate and has not logged in."""
    return etcd.nobody(cluster)


@pytest.fixture(scope="session")
def root(cluster: Cluster) -> Caller:
    """A caller logged in as etcd's root user."""
    return etcd.root(cluster)


@pytest.fixture(scope="session")
def patroni(cluster: Cluster) -> Caller:
    """A caller logged in as Patroni's user."""
    return etcd.patroni(cluster)

"""Fixtures that call etcd as each of its users."""

from __future__ import annotations

import pytest

from citadelle.model.cluster import Cluster
from tests.probes import etcd
from tests.probes.etcd import Caller


@pytest.fixture(scope="session")
def nobody(cluster: Cluster) -> Caller:
    """A good certificate, no user."""
    return etcd.nobody(cluster)


@pytest.fixture(scope="session")
def root(cluster: Cluster) -> Caller:
    """The administrator."""
    return etcd.root(cluster)


@pytest.fixture(scope="session")
def patroni(cluster: Cluster) -> Caller:
    """What Patroni is."""
    return etcd.patroni(cluster)

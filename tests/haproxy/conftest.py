"""Fixtures that connect to each endpoint of each load balancer."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import psycopg
import pytest

from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Endpoint, Topology
from tests.probes import application
from tests.target import HAPROXY

Connect = Callable[..., psycopg.Connection[Any]]


@pytest.fixture(params=HAPROXY)
def balancer(request: pytest.FixtureRequest) -> str:
    """Each load balancer in turn."""
    return str(request.param)


@pytest.fixture(params=["rw", "ro"])
def service(request: pytest.FixtureRequest) -> str:
    """Each service in turn: read/write (5000), read only (5001)."""
    return str(request.param)


@pytest.fixture
def entrance(topology: Topology, balancer: str, service: str) -> Endpoint:
    """One service of one load balancer."""
    return topology.endpoint(service, balancer)


@pytest.fixture
def open_session(cluster: Cluster, entrance: Endpoint) -> Connect:
    """A function that connects through this endpoint, with libpq overrides."""

    def opened(**changes: str) -> psycopg.Connection[Any]:
        common = connect.parameters(cluster, entrance.service) | application.monitoring(cluster)
        here = {"host": entrance.host, "port": str(entrance.port)}
        return psycopg.connect(**(common | here | changes), autocommit=True)

    return opened

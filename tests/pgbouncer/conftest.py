"""Fixtures that connect to each pooler as an application does, and to its console."""

from __future__ import annotations

import uuid
from collections.abc import Callable, Iterator
from typing import Any

import psycopg
import pytest
from testinfra.host import Host

from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from citadelle.model.network import pools
from citadelle.model.topology import Topology
from tests.probes import application
from tests.target import PGBOUNCER

Connect = Callable[..., psycopg.Connection[Any]]


@pytest.fixture(params=PGBOUNCER)
def pooler(request: pytest.FixtureRequest) -> str:
    """Each pooler in turn."""
    return str(request.param)


@pytest.fixture
def open_session(cluster: Cluster, pooler: str) -> Connect:
    """A function that connects through this pooler, with libpq overrides.

    It logs in as the application or, if the site keeps that off this machine, as the monitoring.
    """
    login = application.monitoring(cluster) if application.obstacle(cluster) else {}

    def opened(service: str = "pooled", **changes: Any) -> psycopg.Connection[Any]:  # noqa: ANN401  # passed on
        point = cluster.topology.endpoint("pooled", pooler)
        common = connect.parameters(cluster, service) | login
        here = {"host": point.host, "port": str(point.port)}
        return psycopg.connect(**(common | here | changes), autocommit=True)

    return opened


@pytest.fixture
def schema(open_session: Connect) -> Iterator[str]:
    """A schema that exists only during the test."""
    name = f"throwaway_{uuid.uuid4().hex}"
    with open_session() as client:
        client.execute(f"CREATE SCHEMA {name}".encode())
        yield name
        client.execute(f"DROP SCHEMA {name} CASCADE".encode())


@pytest.fixture
def credentials(topology: Topology) -> Callable[[str], dict[str, str]]:
    """Return the right user and password of an account, by the name it has in the settings."""
    s = topology.settings

    def of(account: str) -> dict[str, str]:
        password = getattr(s, f"{account}_password").reveal()
        return {"user": getattr(s, f"{account}_user"), "password": password}

    return of


@pytest.fixture
def configuration(
    topology: Topology, container: Callable[[str], Host], pooler: str
) -> dict[str, str]:
    """The running pooler's SHOW CONFIG, read through its private socket."""
    psql = (
        "psql --host=/run/pgbouncer --port=%s --username=pgbouncer --no-password --no-psqlrc"
        " --quiet --tuples-only --no-align --command='SHOW CONFIG' pgbouncer"
    )
    port = str(topology.settings.pgbouncer_port)
    rows = container(pooler).check_output(psql, port).splitlines()
    return dict(row.split("|")[:2] for row in rows)


@pytest.fixture
def transaction_pooling(cluster: Cluster) -> None:
    """Skip a test of transaction pools where the cluster has none."""
    if cluster.settings.transaction_pooling == "non":
        pytest.skip("TRANSACTION_POOLING=non : aucune entrée en mode transaction")
    if pools.entries(cluster.topology)[0].session:
        pytest.skip("databases.yml met la base de l'application en mode session")

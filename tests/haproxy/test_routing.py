"""Test where each endpoint routes, and that PostgreSQL sees the client's own address."""

from __future__ import annotations

import csv
from collections.abc import Callable

import psycopg
import pytest
from testinfra.host import Host

from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Endpoint, Topology
from tests.haproxy.conftest import Connect
from tests.probes import application, sqlstate, workstation
from tests.target import PG

STATS = "echo 'show stat' | socat - /run/haproxy/stats.sock"


def usable_servers(host: Host, backend: str) -> set[str]:
    """Return the names of the servers of a backend that HAProxy considers usable."""
    return {row["svname"] for row in servers(host, backend)}


def servers(host: Host, backend: str) -> list[dict[str, str]]:
    """Return HAProxy's statistics for the usable servers of a backend.

    Servers that are going down (``UP 1/2``) are included, because they still get connections.
    """
    rows = csv.DictReader(host.check_output(STATS).removeprefix("# ").splitlines())
    return [
        row
        for row in rows
        if row["pxname"] == backend and row["svname"] in PG and row["status"].startswith("UP")
    ]


def test_rw_leads_to_the_primary_and_ro_to_a_replica(open_session: Connect, service: str) -> None:
    """A write would fail on a replica, and reads would put needless load on the primary."""
    with open_session() as connection:
        row = connection.execute("SELECT pg_is_in_recovery()").fetchone()
    assert row == (service == "ro",)


def test_rw_knows_exactly_one_server(
    container: Callable[[str], Host], balancer: str, leader: str
) -> None:
    """Only the primary answers 200 to /primary, so two servers would mean a split brain."""
    assert usable_servers(container(balancer), "rw") == {leader}


def test_ro_knows_the_replicas(
    container: Callable[[str], Host], balancer: str, leader: str
) -> None:
    """Every node but the primary answers 200 to /replica."""
    assert usable_servers(container(balancer), "ro") == set(PG) - {leader}


def test_ro_prefers_its_own_datacentre(
    container: Callable[[str], Host], topology: Topology, balancer: str, leader: str
) -> None:
    """The link between sites is slow, so remote replicas serve only if no local one is left."""
    first = {row["svname"] for row in servers(container(balancer), "ro") if row["bck"] == "0"}
    assert first == set(topology.reads_first(balancer)) - {leader}


def test_application_enters_unless_the_settings_forbid_it(
    cluster: Cluster, entrance: Endpoint
) -> None:
    """POOLING=strict closes this endpoint to it, and so do networks that exclude this machine."""
    here = {"host": entrance.host, "port": entrance.port}
    answer = sqlstate.attempt(connect.parameters(cluster, entrance.service) | here)
    admitted = application.enters_directly(cluster, workstation.address(cluster, entrance.node))
    assert answer.code == (sqlstate.ENTERED if admitted else sqlstate.NOT_ALLOWED)


def test_postgresql_sees_the_clients_own_address(
    open_session: Connect, cluster: Cluster, balancer: str
) -> None:
    """pg_hba.conf and the audit trail would otherwise see HAProxy instead of the client."""
    with open_session() as connection:
        row = connection.execute("SELECT host(inet_client_addr())").fetchone()
    assert row == (workstation.address(cluster, balancer),)


def test_activity_shows_the_clients_own_address(
    open_session: Connect, cluster: Cluster, balancer: str
) -> None:
    """A DBA needs to see which client is connected, rather than which proxy it used."""
    query = "SELECT host(client_addr) FROM pg_stat_activity WHERE pid = pg_backend_pid()"
    with open_session() as connection:
        row = connection.execute(query).fetchone()
    assert row == (workstation.address(cluster, balancer),)


@pytest.mark.skipif(psycopg.pq.version() < 170000, reason="sslnegotiation: libpq 17")
def test_direct_tls_is_accepted(open_session: Connect) -> None:
    """HAProxy must accept a ClientHello, and PostgreSQL the ALPN protocol `postgresql`."""
    with open_session(sslnegotiation="direct") as connection:
        assert connection.execute("SELECT 1").fetchone() == (1,)

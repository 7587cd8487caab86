"""Test that a pooler pools by transaction and authenticates to servers with its own certificate."""

from __future__ import annotations

import contextlib
import uuid

import psycopg
import pytest
from psycopg import sql

from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.pgbouncer.conftest import Connect
from tests.probes import application, postgres, workstation

PID = "SELECT pg_backend_pid()"
OWN_TLS = "SELECT ssl, version, client_dn, issuer_dn FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
STARTED = "SELECT extract(epoch FROM pg_postmaster_start_time())::text"
ENDS = f"SELECT inet_client_addr(), inet_server_addr(), ({STARTED})"
# This is more clients than the server connections that they need when they take turns.
CLIENTS = 12


def test_rw_database_writes(cluster: Cluster, open_session: Connect) -> None:
    application.require(cluster)
    table = sql.Identifier(f"throwaway_{uuid.uuid4().hex}")
    with open_session() as connection:
        connection.execute(sql.SQL("CREATE TABLE {} AS SELECT 42 AS answer").format(table))
        try:
            row = connection.execute(sql.SQL("SELECT answer FROM {}").format(table)).fetchone()
        finally:
            connection.execute(sql.SQL("DROP TABLE {}").format(table))
    assert row == (42,)


def test_ro_database_is_a_replica(open_session: Connect) -> None:
    with open_session("pooled_ro") as connection:
        assert connection.execute("SELECT pg_is_in_recovery()").fetchone() == (True,)


def test_ro_database_does_not_write(open_session: Connect) -> None:
    """An application that mixes up its two connections is told so."""
    with (
        open_session("pooled_ro") as connection,
        pytest.raises(psycopg.errors.ReadOnlySqlTransaction),
    ):
        connection.execute("CREATE TABLE throwaway_never (x int)")


@pytest.mark.parametrize("service", ["pooled", "pooled_ro"])
def test_server_connection_is_proven_by_certificate(
    open_session: Connect, topology: Topology, service: str
) -> None:
    """The pooler connects to PostgreSQL with TLS 1.3 and its own pg-client certificate.

    A stolen application password, used from the pooler's address, is therefore not enough.
    """
    s = topology.settings
    with open_session(service) as connection:
        row = connection.execute(OWN_TLS).fetchone()
    assert row is not None
    assert row[:3] == (True, "TLSv1.3", f"/CN={s.pgbouncer_auth_user}")
    assert "pg-client" in row[3]


@pytest.mark.parametrize("service", ["pooled", "pooled_ro"])
def test_postgresql_is_reached_without_the_gateway_where_it_can_be(
    open_session: Connect, topology: Topology, pooler: str, service: str
) -> None:
    """Through the gateway, the connection goes from the pooler's address to loopback."""
    with open_session(service) as connection:
        *ends, started = connection.execute(ENDS).fetchone()
    (node,) = [n for n in topology.pg if postgres.rows(topology, n, STARTED) == [started]]
    # After a load balancer's restart, the pooler keeps its connections through another one.
    possible = [_ends(topology, pooler, balancer, node) for balancer in topology.haproxy]
    assert tuple(map(str, ends)) in possible


def _ends(topology: Topology, pooler: str, balancer: str, node: str) -> tuple[str, str]:
    """Return the client's and the server's address of a pooled connection through a balancer."""
    machine = topology.machine(balancer)
    if machine != topology.machine(pooler) or not topology.skips_tunnel(balancer, node):
        return str(topology.seen(pooler, "pool", balancer)), "127.0.0.1"
    client = balancer
    if machine != topology.machine(node):
        client = next((n for n in topology.pg if topology.machine(n) == machine), balancer)
    return str(topology.address(client, "pg")), str(topology.address(node, "pg"))


@pytest.mark.usefixtures("transaction_pooling")
def test_application_name_carries_the_clients_address(
    open_session: Connect, cluster: Cluster, pooler: str
) -> None:
    """PostgreSQL's logs then name the client's machine, which only the pooler sees.

    The port is left out, so that clients of one machine share a connection without a SET.
    """
    with open_session(application_name="probe") as connection:
        row = connection.execute("SHOW application_name").fetchone()
    assert row == (f"probe - {workstation.address(cluster, pooler)}",)


def test_pool_mode_is_transaction(configuration: dict[str, str]) -> None:
    assert configuration["pool_mode"] == "transaction"


@pytest.mark.usefixtures("transaction_pooling")
def test_idle_clients_share_servers(open_session: Connect) -> None:
    """In session mode, each client would hold its own server connection."""
    with contextlib.ExitStack() as stack:
        opened = [stack.enter_context(open_session()) for _ in range(CLIENTS)]
        pids = {connection.execute(PID).fetchone() for connection in opened}
    assert len(pids) < CLIENTS


@pytest.mark.usefixtures("transaction_pooling")
@pytest.mark.disposable(reason="It holds many of the pool's connections.")
def test_prepared_statement_follows_its_client(open_session: Connect) -> None:
    """Another client takes the first connection, so the statement must run on a second one."""
    query = "SELECT pg_backend_pid(), %s::int"
    with contextlib.ExitStack() as stack:
        client = stack.enter_context(open_session())
        others = [stack.enter_context(open_session()) for _ in range(CLIENTS)]
        first = client.execute(query, [1], prepare=True).fetchone()
        for other in others:
            other.execute("BEGIN")
        pids = {other.execute(PID).fetchone() for other in others}
        assert first is not None
        assert (first[0],) in pids
        again = client.execute(query, [2], prepare=True).fetchone()
    assert again is not None
    assert (again[0] != first[0], again[1]) == (True, 2)

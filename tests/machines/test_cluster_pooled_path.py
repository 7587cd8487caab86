"""Test both paths by which a load balancer takes a pooler to PostgreSQL on another machine."""

import psycopg
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import connect
from citadelle.machines.pooled_path import VARIABLE
from citadelle.model.cluster import Cluster
from citadelle.observe import doctor_facts, doctor_layout
from tests.machines._cluster import BACK_SECONDS, ensure_primary, invoke
from tests.operator import change_env

pytestmark = pytest.mark.disruptive


def connection_ends(cluster):
    """Return the two ends of a connection of pgbouncer1, as the primary sees them."""
    point = cluster.topology.endpoint("pooled", "pgbouncer1")
    way = connect.parameters(cluster, "pooled_session") | {"host": point.host, "port": point.port}
    with psycopg.connect(**way) as client:
        return client.execute(
            "SELECT host(inet_client_addr()), host(inet_server_addr())"
        ).fetchone()


def await_path(cluster, ends):
    """Wait for these ends, since a pooler uses the other HAProxy for a while after a restart."""
    wait_until(
        lambda: None if (now := connection_ends(cluster)) == ends else str(now),
        "Chemin",
        BACK_SECONDS,
    )


def test_direct_path_is_taken_once_chosen_and_open(lab, cluster):
    """The primary is on srv2. haproxy1 shares srv1 with pg1, so it appears at pg1's address."""
    cluster = Cluster.load(cluster.home)  # an earlier test may have replaced a machine
    topology, srv1 = cluster.topology, lab.hosts["srv1"]
    direct = tuple(str(topology.address(node, "pg")) for node in ("pg1", "pg2"))
    tunnel = (str(topology.address("pgbouncer1", "pool")), "127.0.0.1")
    ensure_primary(cluster, "pg2")
    await_path(cluster, direct)

    change_env(cluster.home, **{VARIABLE: "tunnel"})
    invoke(cluster, "up")
    await_path(cluster, tunnel)
    assert f"{VARIABLE}=direct" in invoke(cluster, "doctor")

    change_env(cluster.home, **{VARIABLE: "direct"})
    remote = topology.machine("pg3").address
    rule = f"to {remote} ipproto tcp dport {cluster.settings.pg_port} prohibit"
    srv1.sh(f"ip rule add {rule}")
    try:
        assert "srv1 n'atteint pas le port" in " ".join(invoke(cluster, "up", code=2).split())
    finally:
        srv1.sh(f"ip rule del {rule}")
    await_path(cluster, tunnel)

    invoke(cluster, "up")
    await_path(cluster, direct)
    assert [*doctor_layout.tunnelled(doctor_facts.read(Cluster.load(cluster.home), "pg2"))] == []
    ensure_primary(cluster, "pg1")

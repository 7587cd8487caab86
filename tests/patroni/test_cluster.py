"""Test the state of an idle cluster as Patroni and PostgreSQL report it."""

from __future__ import annotations

import re

import pytest

from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.probes import postgres
from tests.target import PG


def _roles(cluster: Cluster) -> dict[str, str]:
    return {m.name: m.role for m in Patroni(cluster).members()}


def test_one_leader(cluster: Cluster) -> None:
    assert list(_roles(cluster).values()).count("leader") == 1


@pytest.mark.parametrize("node", PG)
def test_only_the_leader_is_out_of_recovery(topology: Topology, leader: str, node: str) -> None:
    """PostgreSQL must agree with Patroni, since two primaries would be a split brain."""
    recovery = postgres.rows(topology, node, "SELECT pg_is_in_recovery();")
    assert recovery == ["f" if node == leader else "t"]


def test_every_replica_streams(topology: Topology, leader: str) -> None:
    """Replication uses TLS 1.3 and the replication role; logical consumers are not replicas."""
    sql = (
        "SELECT r.application_name, r.state, s.version, r.usename FROM pg_stat_replication r"
        " JOIN pg_stat_ssl s USING (pid) WHERE NOT EXISTS (SELECT FROM pg_replication_slots"
        " WHERE active_pid = r.pid AND slot_type = 'logical') ORDER BY 1;"
    )
    user = topology.settings.replicator_user
    expected = [f"{node}|streaming|TLSv1.3|{user}" for node in PG if node != leader]
    assert postgres.rows(topology, leader, sql) == expected


def _standbys(cluster: Cluster) -> set[str]:
    return {name for name, role in _roles(cluster).items() if role == "sync_standby"}


def test_synchronous_standbys_are_as_many_as_env_says(cluster: Cluster) -> None:
    """Every acknowledged commit must be on a second node."""
    assert len(_standbys(cluster)) == cluster.topology.synchronous_nodes


def test_synchronous_standbys_have_the_highest_priority(cluster: Cluster, leader: str) -> None:
    """Commits wait for the other site only if the preferred one has too few replicas."""
    topology = cluster.topology
    priorities = sorted(topology.sync_priority(node) for node in PG if node != leader)
    chosen = sorted(map(topology.sync_priority, _standbys(cluster)))
    assert chosen == priorities[-topology.synchronous_nodes :]


def test_postgresql_and_patroni_agree_on_the_synchronous_standbys(
    cluster: Cluster, leader: str
) -> None:
    sql = "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync';"
    (setting,) = postgres.rows(cluster.topology, leader, "SHOW synchronous_standby_names;")
    named = set(re.findall(r"pg\d", setting))
    assert named == set(postgres.rows(cluster.topology, leader, sql)) == _standbys(cluster)


@pytest.mark.parametrize("node", PG)
def test_priority_tags_match_the_topology(cluster: Cluster, node: str) -> None:
    tags = Patroni(cluster).request(node, "GET", "/patroni").json()["tags"]
    assert tags["sync_priority"] == cluster.topology.sync_priority(node)
    assert tags["failover_priority"] == cluster.topology.priority(node)


@pytest.mark.parametrize("name", ["ttl", "loop_wait", "retry_timeout"])
def test_timer_is_the_one_of_env(cluster: Cluster, name: str) -> None:
    """The values in etcd decide how long a failover takes, so they must match .env."""
    shared = Patroni(cluster).request(PG[0], "GET", "/config").json()
    assert shared[name] == getattr(cluster.settings, f"patroni_{name}")


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("synchronous_mode", True),
        ("primary_start_timeout", 0),
        ("maximum_lag_on_failover", 1048576),
    ],
)
def test_shared_setting(cluster: Cluster, name: str, value: object) -> None:
    """These settings protect acknowledged writes and have a dead primary replaced at once."""
    shared = Patroni(cluster).request(PG[0], "GET", "/config").json()
    assert shared[name] == value


def test_commits_wait_for_as_many_as_env_says(cluster: Cluster) -> None:
    """Commits wait for one standby, or two when the remote site is synchronous."""
    shared = Patroni(cluster).request(PG[0], "GET", "/config").json()
    assert shared["synchronous_node_count"] == cluster.topology.synchronous_nodes


def test_not_paused(cluster: Cluster) -> None:
    """A paused Patroni does not fail over."""
    found = Patroni(cluster).request(PG[0], "GET", "/cluster").json()
    assert not found.get("pause", False)

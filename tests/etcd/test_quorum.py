"""Test that etcd has healthy members, one leader and settings that protect its data."""

from __future__ import annotations

import json

import pytest

from citadelle.clients import engine
from citadelle.clients.etcd import Etcd
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.probes.etcd import Caller
from tests.target import ETCD

# etcd 3.5.30 fixed the last known RBAC bypass for reads (its CHANGELOG-3.5).
OLDEST_SAFE = (3, 5, 30)
# These are read from etcd's start-up log, because it silently ignores unknown YAML keys.
EFFECTIVE = {
    "auto-compaction-mode": "periodic",
    "auto-compaction-retention": "1h0m0s",
    "compact-check-time-interval": "1m0s",
    "quota-backend-bytes": 64 * 1024**2,
    "heartbeat-interval": "200ms",
    "election-timeout": "2s",
    "pre-vote": True,
    "force-new-cluster": False,
}


@pytest.mark.parametrize("node", ETCD)
def test_member_is_healthy(cluster: Cluster, node: str) -> None:
    assert Etcd(cluster).member(node).healthy


def test_one_leader(cluster: Cluster) -> None:
    assert sum(m.leader for m in Etcd(cluster).members()) == 1


def test_members_are_those_of_the_topology(root: Caller) -> None:
    """An extra member would hold every key and would vote in elections."""
    members = root.post("/cluster/member/list", {}).json()["members"]
    assert sorted(m["name"] for m in members) == sorted(ETCD)


def test_no_alarm(root: Caller) -> None:
    """An alarm means that etcd is corrupt, or out of space and read-only."""
    assert root.post("/maintenance/alarm", {"action": "GET"}).json().get("alarms", []) == []


@pytest.mark.parametrize("node", ETCD)
def test_version_has_the_security_fixes(cluster: Cluster, node: str) -> None:
    """An older etcd lets an authenticated user read keys outside the user's role."""
    metrics = Etcd(cluster)._get(node, "/metrics").text
    version = metrics.split('etcd_server_version{server_version="')[1].split('"')[0]
    assert tuple(int(part) for part in version.split(".")) >= OLDEST_SAFE


@pytest.fixture(scope="module")
def logged_settings(topology: Topology) -> dict[str, dict[str, object]]:
    """The configuration that each member logged when it last started."""
    return {node: _last_start(topology.container(node)) for node in ETCD}


def _last_start(container: str) -> dict[str, object]:
    """Return the fields of etcd's start-up line."""
    log = engine.logs(container)
    lines = [line for line in log.splitlines() if '"starting an etcd server"' in line]
    assert lines, "la ligne de démarrage n'est plus dans le journal (rotation)"
    fields: dict[str, object] = json.loads(lines[-1])
    return fields


@pytest.mark.parametrize("node", ETCD)
@pytest.mark.parametrize("name", EFFECTIVE)
@pytest.mark.disposable(reason="Log rotation removes the start-up line of an old member.")
def test_effective_setting(
    logged_settings: dict[str, dict[str, object]], node: str, name: str
) -> None:
    """Without compaction, for example, the quota fills up and etcd becomes read-only."""
    assert logged_settings[node][name] == EFFECTIVE[name]

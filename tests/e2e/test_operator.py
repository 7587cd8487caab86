"""Test the output and the effects of the operator's commands on a running cluster."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from citadelle import pki
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.deploy import delivery
from citadelle.model.cluster import Cluster
from citadelle.model.topology import NETWORKS, Topology
from tests.objects import named
from tests.operator import change_env, invoke
from tests.target import NAMES, PG

PROMOTABLE = "promotable_without_loss"
# The cluster is idle, so a greater lag would be a measurement error.
AT_REST_SECONDS = 5
# A lag may be briefly unknown (citadelle/clients/postgres.py), either before the first measurement
# while WAL remains to replay, or when a busy primary answers late.
LAGS_SECONDS = 15.0


def start_times(topology: Topology) -> dict[str, str]:
    """Return when each container started."""
    names = [topology.container(name) for name in NAMES]
    return {c["Name"]: c["State"]["StartedAt"] for c in engine.api.inspect("container", *names)}


def test_status_json_is_healthy(cluster: Cluster) -> None:
    done = invoke(cluster.home, "status", "--json")
    seen = json.loads(done.stdout)
    assert (done.returncode, seen["healthy"]) == (0, True)
    assert seen["leader"] in PG


@pytest.mark.lengthy
def test_status_json_keys(cluster: Cluster) -> None:
    """Scripts rely on these keys."""
    seen = json.loads(invoke(cluster.home, "status", "--json").stdout)
    keys = {"healthy", "leader", "members", "etcd", "endpoints", "ca", "succession", "warnings"}
    keys |= {
        "better_etcd_leader",
        "unstarted",
        "last_failover",
        "packages_as_of",
        "backups",
        "pending_changes",
        "citadelle",
        "silent_machines",
        "absent_nodes",
        "maintenance",
        "operations",
        "virtual_address",
        "problems",
    }
    assert set(seen) == keys
    place = {"name", "role", "state", "timeline", "dc"}
    assert set(seen["members"][0]) == {*place, "lag_bytes", "lag_seconds", PROMOTABLE}
    assert set(seen["etcd"][0]) == {"name", "healthy", "leader"}
    assert set(seen["endpoints"]) == {"rw", "ro", "pooled", "admin", "watch"}


@pytest.mark.lengthy
@pytest.mark.disposable(
    reason="A site may have several synchronous standbys, or a replica that lags."
)
def test_status_knows_who_could_take_over(cluster: Cluster) -> None:
    """Only the synchronous standby can be promoted without loss, and each node has a lag."""
    members = json.loads(invoke(cluster.home, "status", "--json").stdout)["members"]
    assert [m["role"] for m in members if m[PROMOTABLE]] == ["sync_standby"]

    def late() -> str | None:
        seen = json.loads(invoke(cluster.home, "status", "--json").stdout)["members"]
        lags = {m["name"]: m["lag_seconds"] for m in seen}
        assert all(lag is None or lag >= 0 for lag in lags.values()), lags
        small = {name for name, lag in lags.items() if lag is not None and lag < AT_REST_SECONDS}
        return None if small == set(PG) else f"{lags}"

    wait_until(late, f"Retards de moins de {AT_REST_SECONDS} s", LAGS_SECONDS)


@pytest.mark.lengthy
@pytest.mark.disposable(reason="It copies the secrets, and assumes the default lifetimes.")
def test_status_announces_the_end_of_certificates(cluster: Cluster, tmp_path: Path) -> None:
    """A copy of .env sets CERT_RENEW_DAYS above the certificates' remaining lifetime."""
    for file in (cluster.home.env_file, cluster.home.machines):
        shutil.copy2(file, tmp_path)
    (tmp_path / "build").symlink_to(cluster.home.build)
    change_env(Home(tmp_path), CERT_DAYS="397", CERT_RENEW_DAYS="200")
    seen = json.loads(invoke(Home(tmp_path), "status", "--json").stdout)

    assert any("certificats à renouveler" in warning for warning in seen["warnings"])


@pytest.mark.ci
@pytest.mark.disposable(reason="It would apply the site's pending changes.")
def test_up_again_restarts_nothing(cluster: Cluster) -> None:
    before = start_times(cluster.topology)
    done = invoke(cluster.home, "up")
    assert done.returncode == 0, done.stderr
    assert start_times(cluster.topology) == before


def test_render_shows_no_secret(cluster: Cluster) -> None:
    shown = invoke(cluster.home, "render").stdout
    assert "scope: " + cluster.name in shown
    assert not [n for n, s in cluster.settings.secrets().items() if s.reveal() in shown]


@pytest.mark.parametrize("path", ["pooled", "pooled_ro", "rw", "ro", "superuser"])
@pytest.mark.lengthy
@pytest.mark.disposable(reason="A site may close these entries to the application.")
def test_psql_connects(cluster: Cluster, path: str) -> None:
    """Every path but `superuser` logs in as the application's role."""
    orders = "\\pset format unaligned\n\\t\nSELECT 'je suis ' || current_user;\n"
    done = invoke(cluster.home, "psql", f"--path={path}", stdin=orders)
    s = cluster.settings
    user = s.postgres_user if path == "superuser" else s.app_user
    assert f"je suis {user}" in done.stdout, done.stderr


def test_etcdctl_reads_the_leader_key(cluster: Cluster) -> None:
    """The task logs in as the user patroni, with the operator's certificate."""
    key = f"/service/{cluster.name}/leader"
    done = invoke(cluster.home, "etcdctl", "--arguments", f"get --print-value-only {key}")
    assert done.stdout.strip() in PG, done.stderr


@pytest.mark.lengthy
def test_patronictl_lists_members(cluster: Cluster) -> None:
    shown = invoke(cluster.home, "patronictl").stdout
    assert all(node in shown for node in PG)


def test_certificates_are_in_order(cluster: Cluster) -> None:
    done = invoke(cluster.home, "certs.check")
    assert done.returncode == 0, done.stdout


def expected_objects(cluster: Cluster) -> dict[str, list[str]]:
    """Return the names of an idle cluster's containers, networks and volumes."""
    return {
        "container": sorted(cluster.topology.container(name) for name in NAMES),
        "network": sorted(f"{cluster.name}_{name}" for name in NETWORKS),
        "volume": sorted(f"{cluster.name}_{name}" for name in delivery.volumes(cluster.topology)),
    }


@pytest.mark.parametrize("kind", ["container", "network", "volume"])
@pytest.mark.disposable(reason="A site may have restored copies, or data set aside.")
def test_everything_carries_the_labels(cluster: Cluster, kind: str) -> None:
    """A search by name and a search by label must both find exactly the expected objects."""
    ca = pki.fingerprint(cluster.home)
    wanted = expected_objects(cluster)[kind]
    assert named(kind, cluster.name) == wanted
    assert engine.names(kind, cluster=cluster.name, ca=ca) == wanted


def test_no_secret_in_containers_definitions(cluster: Cluster) -> None:
    shown = engine.described("container", *map(cluster.topology.container, NAMES))
    assert all(f"{cluster.name}-{name}" in shown for name in NAMES)
    secrets = cluster.settings.secrets()
    assert not [name for name, secret in secrets.items() if secret.reveal() in shown]

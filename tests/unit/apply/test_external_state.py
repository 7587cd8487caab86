"""Test when etcd's members must be told of a new peer port before they restart on it."""

from __future__ import annotations

from pathlib import Path

import pytest

from citadelle import pki
from citadelle.apply.components import network_changes
from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from tests.unit import factory

FINGERPRINT = "0123456789abcdef"


@pytest.fixture(autouse=True)
def authority(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the certificate authority a known fingerprint."""
    monkeypatch.setattr(pki, "fingerprint", lambda _home: FINGERPRINT)


def last_started_with(tmp_path: Path, **values: str) -> Cluster:
    """Return a cluster whose last `up` was on these values."""
    cluster = factory.cluster(Home(tmp_path))
    known = {
        "CLUSTER_NAME": cluster.name,
        "CA_FINGERPRINT": FINGERPRINT,
        "ETCD_CLIENT_PORT": str(cluster.settings.etcd_client_port),
        "ETCD_PEER_PORT": str(cluster.settings.etcd_peer_port),
    }
    cluster.home.compose_env.parent.mkdir(parents=True)
    lines = (f"{name}={value}\n" for name, value in (known | values).items())
    cluster.home.compose_env.write_text("".join(lines))
    return cluster


def test_new_cluster_has_no_old_etcd_ports(tmp_path: Path) -> None:
    """A cluster that never ran has nothing to move."""
    assert network_changes.with_old_etcd_ports(factory.cluster(Home(tmp_path))) is None


def test_unchanged_peer_port_needs_no_move(tmp_path: Path) -> None:
    """Nothing has to move when the peer port is unchanged."""
    assert network_changes.with_old_etcd_ports(last_started_with(tmp_path)) is None


def test_etcd_is_reached_on_its_old_ports_after_a_change(tmp_path: Path) -> None:
    """When the peer port changes, etcd is still reached on its previous two ports."""
    old = network_changes.with_old_etcd_ports(
        last_started_with(tmp_path, ETCD_PEER_PORT="4", ETCD_CLIENT_PORT="5")
    )
    assert old is not None
    assert (old.settings.etcd_peer_port, old.settings.etcd_client_port) == (4, 5)


@pytest.mark.parametrize("name", ["CLUSTER_NAME", "CA_FINGERPRINT"])
def test_ports_of_another_cluster_are_ignored(tmp_path: Path, name: str) -> None:
    """Ports that another cluster recorded in this home are ignored."""
    cluster = last_started_with(tmp_path, ETCD_PEER_PORT="4", **{name: "autre"})
    assert network_changes.with_old_etcd_ports(cluster) is None

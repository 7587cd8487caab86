"""Test that files are validated, then recorded, then delivered, in that order."""

from __future__ import annotations

import pytest

from citadelle.apply.components import installation, lifecycle, network_changes
from citadelle.apply.record import conflicts
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.deploy import compose, delivery, images, validate
from citadelle.deploy.images import image_build
from citadelle.machines import preflight
from citadelle.model.cluster import Cluster
from tests.unit import factory


@pytest.fixture
def recorded_steps(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Mock the steps, and return the list in which they are recorded."""
    found: list[str] = []
    monkeypatch.setattr(lifecycle, "running", lambda _: set())
    monkeypatch.setattr(preflight, "check", lambda *_: None)
    monkeypatch.setattr(conflicts, "refuse_older", lambda *_: None)
    monkeypatch.setattr(image_build, "fetch_running", lambda *_: None)
    monkeypatch.setattr(image_build, "build", lambda *_: None)
    monkeypatch.setattr(installation.etcd_version, "check_image", lambda _: None)
    monkeypatch.setattr(images, "name", lambda *_: "image")
    monkeypatch.setattr(engine, "names", lambda *_, **_k: ["citadelle_data-etcd1"])
    monkeypatch.setattr(network_changes, "with_old_etcd_ports", lambda *_: factory.CLUSTER)
    monkeypatch.setattr(network_changes, "update_peer_urls", lambda *_: found.append("etcd"))
    monkeypatch.setattr(compose, "write", lambda *_: found.append("mémoire"))
    monkeypatch.setattr(delivery, "pending", lambda *_: ["haproxy1", "pg1"])
    monkeypatch.setattr(validate, "proxies", lambda *_: found.append("HAProxy"))
    monkeypatch.setattr(validate, "patroni", lambda *_: found.append("Patroni"))
    monkeypatch.setattr(delivery, "deliver", lambda *_: found.append("livraison"))
    return found


def refuse(*_: object) -> None:
    """Fail like a component that rejects its configuration."""
    raise CitadelleError("refusé")


def test_validated_then_remembered_then_delivered(
    certified_cluster: Cluster, recorded_steps: list[str]
) -> None:
    """A change to etcd is recorded at once, in case power is lost before the delivery."""
    installation.install(certified_cluster, Steps())
    installation.install_postgres(certified_cluster, Steps())

    assert recorded_steps == ["HAProxy", "etcd", "mémoire", "livraison", "Patroni", "livraison"]


def test_what_haproxy_refuses_is_delivered_to_nobody(
    certified_cluster: Cluster, recorded_steps: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A container that restarts by itself would read the invalid file."""
    monkeypatch.setattr(validate, "proxies", refuse)
    with pytest.raises(CitadelleError, match="refusé"):
        installation.install(certified_cluster, Steps())

    assert recorded_steps == []


def test_what_patroni_refuses_is_not_delivered(
    certified_cluster: Cluster, recorded_steps: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """PostgreSQL would fail to restart with that configuration."""
    monkeypatch.setattr(validate, "patroni", refuse)
    with pytest.raises(CitadelleError, match="refusé"):
        installation.install_postgres(certified_cluster, Steps())

    assert recorded_steps == []

"""Test that etcd moves up one minor version at a time, however its new image arrives."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from citadelle.apply.components import etcd_version, installation
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.procedures import update
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.deploy.images.packages import Update
from tests.unit import factory

CLUSTER = factory.cluster()


@pytest.fixture
def fake_engine(monkeypatch):
    """Return a fake engine with a running quorum of 3.6, and no bundle."""
    fake = Mock(version="3.6.0", image="3.6.14", stored="", bundle={})
    fake.members = {node: engine.Container(node) for node in CLUSTER.etcd}
    fake.cluster_version = lambda _: fake.version
    fake.run = lambda *_: f"etcd Version: {fake.image}\nGo Version: go1.26.1\n"
    monkeypatch.setattr(etcd_version, "Etcd", lambda _: fake)
    monkeypatch.setattr(etcd_version, "Confined", lambda _: fake)
    monkeypatch.setattr(etcd_version.containers, "observe", lambda _: (fake.members, {}))
    monkeypatch.setattr(etcd_version.containers, "inspected", lambda _: fake.members)
    monkeypatch.setattr(etcd_version.preflight, "nodes_with_data", lambda _: {*CLUSTER.etcd})
    monkeypatch.setattr(etcd_version.volume_files, "run", lambda *_, **__: fake.stored)
    monkeypatch.setattr(etcd_version.images, "verified_ids", lambda: fake.bundle)
    monkeypatch.setattr(etcd_version.images, "ready", lambda _: fake.bundle)
    monkeypatch.setattr(installation, "image_build", fake.builder)
    monkeypatch.setattr(update, "image_build", fake.builder)
    monkeypatch.setattr(update, "executor", fake.executor)
    return fake


def refusal():
    try:
        installation.ensure_images(CLUSTER, Steps())
    except CitadelleError as error:
        return str(error)
    return None


@pytest.mark.parametrize("image", ["3.6.0", "3.6.14", "3.7.1"])
def test_same_or_next_minor_version_is_accepted(fake_engine, image):
    fake_engine.image = image

    assert refusal() is None


@pytest.mark.parametrize("stopped", [False, True])
@pytest.mark.parametrize(
    ("image", "advice"), [("3.5.30", "3.6 ou 3.7"), ("3.8.0", "3.7"), ("3.10.0", "3.7")]
)
def test_other_version_is_refused(fake_engine, image, advice, stopped):
    fake_engine.image = image
    if stopped:
        fake_engine.members, fake_engine.stored = {}, "clusterVersion3.6.0\nclusterVersion3.5.0\n"

    assert f"qui a etcd {advice}," in refusal()


@pytest.mark.parametrize("version", ["", "not_decided", "3.0.0"])
def test_new_or_reset_quorum_takes_any_version(fake_engine, version):
    fake_engine.version, fake_engine.image = version, "3.9.0"

    assert refusal() is None


def test_refused_bundle_is_not_adopted(fake_engine):
    fake_engine.bundle, fake_engine.image = {"etcd": "citadelle-airgap/etcd:1"}, "3.8.0"

    assert "ne saute pas" in refusal()
    fake_engine.builder.build.assert_not_called()


@pytest.mark.parametrize(("found", "runs"), [("sha256:verified", True), ("sha256:other", False)])
def test_only_the_verified_image_of_a_bundle_is_run(fake_engine, monkeypatch, found, runs):
    """The image is run by its ID, because its tag could move after the check."""
    tag, started = "citadelle-airgap/etcd:1", []
    fake_engine.bundle = {"etcd": tag}
    monkeypatch.setattr(etcd_version.images, "verified_ids", lambda: {tag: "sha256:verified"})
    monkeypatch.setattr(engine.images, "get", lambda _: Mock(id=found))
    monkeypatch.setattr(etcd_version, "Confined", lambda one: started.append(one) or fake_engine)

    with nullcontext() if runs else pytest.raises(CitadelleError, match="n'est plus celle"):
        etcd_version.check_bundle(CLUSTER)

    assert started == ([found] if runs else [])


def test_update_refuses_before_it_builds(fake_engine):
    changes = {Update("etcd-server", "3.6.14-1", "1:3.8.0+dfsg-1", False): ["etcd"]}

    with pytest.raises(CitadelleError, match="ne saute pas"):
        update.run(OperationContext(CLUSTER), update.AvailableUpdates(changes, True, False))
    fake_engine.builder.renew.assert_not_called()
    fake_engine.executor.run.assert_not_called()

"""Test that a read-only command uses the running images, even if their sources have changed."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.deploy import compose
from citadelle.model.cluster import Cluster
from tests.unit import factory

RUNNING = engine.Container("citadelle-pg1-net", image="citadelle/pod:ancien")


@pytest.fixture
def cluster(certified_cluster: Cluster, tmp_path: Path) -> Cluster:
    """Return a cluster that another workstation started."""
    return factory.cluster(Home(shutil.copytree(certified_cluster.home.path, tmp_path / "home")))


def test_new_workstation_uses_the_running_images(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The workstation's sources are newer, and their images have not been built yet."""
    monkeypatch.setattr(engine, "names", lambda *_, **__: ["citadelle-pg1-net"])
    monkeypatch.setattr(engine.containers, "find", lambda *_: [RUNNING])
    there = ["citadelle/pod:envoye", "citadelle/log:ancien", "citadelle/log:perime"]
    monkeypatch.setattr(engine.images, "identifiers", lambda *_: dict.fromkeys(there))

    assert compose.image(cluster, "pod") == "citadelle/pod:ancien"
    assert compose.image(cluster, "log") == "citadelle/log:ancien"


def test_image_is_named_despite_an_unreachable_machine(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The command then derives the image's name from its own sources."""

    def silent(*_: object, **__: object) -> list[str]:
        raise CitadelleError("ne répond pas")

    monkeypatch.setattr(engine, "names", silent)

    assert compose.image(cluster, "log").startswith("citadelle/log:")

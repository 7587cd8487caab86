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
def cluster(ready: Cluster, tmp_path: Path) -> Cluster:
    """One that another workstation brought up."""
    return factory.cluster(Home(shutil.copytree(ready.home.path, tmp_path / "home")))


def test_new_workstation_takes_those_that_run(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its own files are newer: their images are nowhere yet."""
    monkeypatch.setattr(engine, "names", lambda *_, **__: ["citadelle-pg1-net"])
    monkeypatch.setattr(engine.containers, "find", lambda *_: [RUNNING])

    assert compose.image(cluster, "log") == "citadelle/log:ancien"


def test_silent_machine_does_not_hold_it(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """It goes by its own files then."""

    def silent(*_: object, **__: object) -> list[str]:
        raise CitadelleError("ne répond pas")

    monkeypatch.setattr(engine, "names", silent)

    assert compose.image(cluster, "log").startswith("citadelle/log:")

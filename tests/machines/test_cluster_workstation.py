"""Test that a new workstation, with only the vault, takes over from a lost one."""

from __future__ import annotations

from pathlib import Path

import pytest

from citadelle.backup import vault
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from tests.machines._cluster import ensure_primary, invoke

pytestmark = pytest.mark.slow

PASSPHRASE = "quatre mots du dictionnaire"


def test_images_are_taken_from_where_they_run(cluster: Cluster, tmp_path: Path) -> None:
    """Rebuilt images would differ, and every container would be replaced."""
    cluster = Cluster.load(cluster.home)  # an earlier test may have replaced a machine
    ensure_primary(cluster, "pg1")
    vault.export(cluster.home, PASSPHRASE, tmp_path / "coffre.age")
    other = Home(tmp_path / "poste")
    other.path.mkdir()
    vault.restore(other, PASSPHRASE, tmp_path / "coffre.age")
    before = _running(cluster)
    engine.cli.docker("image", "rm", *{str(row.image) for row in before.values()})

    invoke(Cluster.load(other), "up")

    after = _running(cluster)
    assert {n: row.id for n, row in after.items()} == {n: row.id for n, row in before.items()}


def _running(cluster: Cluster) -> containers.Found:
    return containers.observe(cluster)[0]

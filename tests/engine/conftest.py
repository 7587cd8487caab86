"""Fixtures: a machine with a recent Docker, and a bundle of this checkout installed on it."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator

import pytest

from citadelle.airgap import minisign
from citadelle.lab import sandbox
from citadelle.model.cluster import Cluster
from tests.engine import _bundles, _testing
from tests.engine._bundles import DIST, KEY, PURPOSE, STATE
from tests.machine import Machine


@pytest.fixture(scope="session")
def sender() -> Iterator[Cluster]:
    """The cluster whose images are exported; it never runs."""
    if os.geteuid() != 0:
        pytest.exit("Le second moteur demande root (espaces de noms).", returncode=2)
    found = sandbox.prepare(PURPOSE)
    minisign.load_or_create(KEY)
    shutil.rmtree(DIST, ignore_errors=True)
    DIST.mkdir()
    yield found
    shutil.rmtree(DIST)  # two gigabytes


@pytest.fixture(scope="session")
def machine(sender: Cluster) -> Iterator[Machine]:
    """Debian testing without a network, hence without a router; its engine is empty."""
    found = _testing.machine(sender.settings, DIST, STATE / "testing")
    try:
        found.start_engine()
        yield found
    finally:
        found.stop()


@pytest.fixture(scope="session")
def bundle(sender: Cluster) -> str:
    """Export one by this machine's engine; return where machines see it."""
    return _bundles.export(sender, "aller")


@pytest.fixture(scope="session")
def installed(machine: Machine, bundle: str) -> str:
    """Install it there; return where it lies."""
    _bundles.install(machine, bundle)
    _bundles.invoke(machine, "certs", "build")
    return bundle

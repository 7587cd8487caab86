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
    """A Debian testing machine with an empty engine, no network and so no default route."""
    found = _testing.machine(sender.settings, DIST, STATE / "testing")
    try:
        found.start_engine()
        yield found
    finally:
        found.stop()


@pytest.fixture(scope="session")
def bundle(sender: Cluster) -> str:
    """The path, as machines see it, of a bundle exported with the host's engine."""
    return _bundles.export(sender, "aller")


@pytest.fixture(scope="session")
def installed(machine: Machine, bundle: str) -> str:
    """Install the bundle on the machine, and return the bundle's path."""
    _bundles.install(machine, bundle)
    _bundles.invoke(machine, "certs", "build")
    return bundle

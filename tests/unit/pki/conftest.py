"""Issue the certificates once, and give a copy to each test that damages them."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from tests.authority import Site
from tests.unit import factory
from tests.unit.pki_home import issue
from tests.unit.site_lab import Lab


@pytest.fixture(scope="session")
def issued(tmp_path_factory: pytest.TempPathFactory) -> Home:
    """All certificates of a cluster, issued at NOW: read only."""
    return issue(tmp_path_factory.mktemp("home"))


@pytest.fixture
def home(issued: Home, tmp_path: Path) -> Home:
    """Return the same, that the test may spoil."""
    shutil.copytree(issued.path, tmp_path, dirs_exist_ok=True)
    return Home(tmp_path)


@pytest.fixture(scope="session")
def site(tmp_path_factory: pytest.TempPathFactory) -> Site:
    """A site's authority."""
    return Site(tmp_path_factory.mktemp("site"))


@pytest.fixture
def lab(ready: Cluster, site: Site, tmp_path: Path) -> Lab:
    """Return certificates that are valid today, for the test alone, and that authority."""
    shutil.copytree(ready.home.path, tmp_path / "home")
    return Lab(factory.cluster(Home(tmp_path / "home")), site)

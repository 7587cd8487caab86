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
    """Return a shared home with every certificate issued at NOW. Do not modify it."""
    return issue(tmp_path_factory.mktemp("home"))


@pytest.fixture
def home(issued: Home, tmp_path: Path) -> Home:
    """Return a copy of ``issued`` that the test may damage."""
    shutil.copytree(issued.path, tmp_path, dirs_exist_ok=True)
    return Home(tmp_path)


@pytest.fixture(scope="session")
def site(tmp_path_factory: pytest.TempPathFactory) -> Site:
    """Return a site's certificate authority."""
    return Site(tmp_path_factory.mktemp("site"))


@pytest.fixture
def lab(certified_cluster: Cluster, site: Site, tmp_path: Path) -> Lab:
    """Return a private copy of a cluster with valid certificates, and the site's CA."""
    shutil.copytree(certified_cluster.home.path, tmp_path / "home")
    return Lab(factory.cluster(Home(tmp_path / "home")), site)

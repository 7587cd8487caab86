"""Test the installed wheel: `citadelle certs up` in an empty folder, then the usual commands."""

from __future__ import annotations

import json
import shutil

import pytest

from citadelle import pki
from citadelle.apply.components import teardown
from citadelle.base.workspace import Home
from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from tests import wheel
from tests.probes import audit

# The images are built first.
UP_SECONDS = 3600


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    """The installed wheel. The teardown checks that nothing was written into its environment."""
    found = wheel.install(tmp_path_factory.mktemp("wheel"))
    before = {*found.path.rglob("*")}
    yield found
    assert {*found.path.rglob("*")} == before


@pytest.fixture(scope="module")
def site(installed, tmp_path_factory):
    """A cluster started from an empty folder.

    Its name is new at each run, so its images are removed with it.
    """
    home = Home(tmp_path_factory.mktemp("installed"))
    try:
        print(installed.succeed(home.path, "certs", "up", seconds=UP_SECONDS))
        yield Cluster.load(home)
    finally:
        if (home.pki / "server" / "ca.crt").is_file():
            marks = Cluster.load(home).name, pki.fingerprint(home)
            teardown.destroy(*marks)
            teardown.remove_images(*marks)


def test_cluster_serves_and_has_an_empty_plan(installed, site):
    connect.round_trip(site)
    installed.succeed(site.home.path, "status")

    assert json.loads(installed.succeed(site.home.path, "plan", "--json"))["actions"] == []


def test_audit_reports_in_the_folder(installed, site):
    audit.accept(site.home)
    installed.succeed(site.home.path, "audit", seconds=UP_SECONDS)

    assert "citadelle status" in (site.home.path / "reports" / "audit.html").read_text()


def test_second_folder_does_not_affect_the_first_cluster(installed, site, tmp_path):
    """The second folder gets another name, subnet and ports, so its `destroy` finds nothing."""
    installed.succeed(tmp_path, "certs", "plan", "destroy", "--yes")
    second = Cluster.load(Home(tmp_path))
    ports = [{one.port for one in each.topology.endpoints} for each in (site, second)]

    assert not second.settings.subnet.overlaps(site.settings.subnet)
    assert set.isdisjoint(*ports)
    installed.succeed(site.home.path, "status")


def test_copied_env_is_refused(installed, site, tmp_path):
    """`restart` would find the first cluster's containers by their names."""
    for file in (site.home.env_file, site.home.machines):
        shutil.copy(file, tmp_path)
    done = installed.run(tmp_path, "restart", "--node=pg1")

    assert (done.returncode, pki.fingerprint(site.home) in done.stderr) == (2, True)

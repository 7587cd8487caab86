"""Test a cluster whose images are built after library transitions in Debian testing.

The base image is present and its own sources lead nowhere, so every package comes through
DEBIAN_MIRROR.
"""

import pytest

from citadelle.airgap import sbom
from citadelle.apply.procedures import update
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Confined
from citadelle.deploy import images
from citadelle.deploy.images import debian, image_build, packages, testing
from citadelle.lab import sandbox
from tests import arena
from tests.lifecycle import _next_year
from tests.operator import invoke

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


@pytest.fixture(scope="module")
def usual():
    """A cluster that is never started, whose images come from the real mirror."""
    cluster = sandbox.prepare("transition")
    image_build.build(cluster, Steps())
    return cluster


@pytest.fixture(scope="module")
def site(usual):
    _next_year.prepare(usual.settings, images.name(usual.topology, "etcd"))
    with _next_year.served(usual.settings) as url, pytest.MonkeyPatch.context() as patch:
        # As on RHEL, the workstation has no apt that would name a security archive.
        patch.setattr(debian, "_mirrors", dict)
        variables = {"BASE_IMAGE": _next_year.BASE, "DEBIAN_MIRROR": f"{url}/debian"}
        # A sandbox inherits the site's other package sources, which would bypass this mirror.
        variables |= {"DEBIAN_TESTING_MIRROR": "", "PG_PACKAGES": "debian"}
        with arena.raised("transition", **variables) as cluster:
            yield cluster


def test_cluster_serves_and_restores_its_backup(site):
    for task in (["status"], ["backup"], ["restore", "--aside", "--to", "dernier"]):
        done = invoke(site.home, *task)
        assert done.returncode == 0, done.stdout + done.stderr
    assert "etcdctl" in Confined(images.name(site.topology, "tools")).run("etcdctl", "version")


def test_postgresql_keeps_the_libraries_of_debian_13(site):
    held = packages.installed(images.name(site.topology, "pg"))
    system = {one.name: one.version for one in held if one.kind == "deb"}
    loaded = engine.execute(
        site.topology.container("pg1"), "ldd", f"{site.settings.pg_bin}/postgres.distrib"
    )

    assert system["libc6"].startswith("2.41-")
    assert system["libssl3t64"].startswith("3.5.")
    assert [name for name in system if name.startswith(("libicu", "libssl4"))] == ["libicu76"]
    assert "/opt/testing" not in loaded


def test_running_pgbouncer_has_loaded_the_new_libraries(site):
    maps = engine.execute(site.topology.container("pgbouncer1"), "sh", "-c", "cat /proc/*/maps; :")

    assert "/opt/testing/pgbouncer/lib/libssl.so.4" in maps
    assert "/opt/testing/pgbouncer/lib/libc.so.6" in maps


def test_sbom_lists_the_private_libraries_with_their_licences(site):
    found = sbom.inspect_image(images.name(site.topology, "tools"), "tools:1", "sha256:0")
    names = [one.name for one in found.packages]

    assert (names.count("libc6"), names.count("libssl4")) == (2, 1)
    assert found.unlicensed() == set()


def test_security_archive_of_testing_updates_only_what_comes_from_testing(site):
    _next_year.publish_fixes("pgbouncer", "libc6")
    try:
        changes = update.find_updates(site, Steps()).changes
    finally:
        _next_year.publish_fixes()

    fixes = {(one.name, one.security) for one in changes if one.available.endswith("+deb14u1")}
    assert fixes == {("pgbouncer", True), ("libc6/forky", True)}


def test_dropped_major_version_is_named_with_the_ways_on(site):
    with pytest.raises(CitadelleError) as caught:
        image_build.build(site.with_settings(pg_major="18"), Steps())

    said = str(caught.value)
    assert "n'a plus, le paquet postgresql-18." in said
    assert "le paquet pgbouncer" not in said
    for way in ("DEBIAN_TESTING_MIRROR", f"{testing.verified_day():%d/%m/%Y}", "PG_PACKAGES=pgdg"):
        assert way in said


def test_dated_copy_replaces_the_testing_of_the_mirror(site, usual):
    """The real mirror plays the earlier state of testing, which has no ``libssl4``."""
    [line] = (
        Confined(images.name(usual.topology, "etcd"))
        .run("cat", "/etc/apt/sources.list.d/forky.list")
        .splitlines()
    )
    dated = site.with_settings(debian_testing_mirror=line.split()[-3])
    image_build._make(dated, Steps(), images.current_edition(), ["pgbouncer"])

    held = packages.installed(images.name(dated.topology, "pgbouncer"))
    assert "pgbouncer" in {one.name for one in held}
    assert ("libssl4", "4.0.0-1") not in {(one.name, one.version) for one in held}

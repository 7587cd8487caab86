"""Test that a build warns when the versions in Debian testing leave the tested range."""

from types import SimpleNamespace

import pytest

from citadelle.base.progress import Steps
from citadelle.base.workspace import ROOT, Home
from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.deploy.images import availability, freshness, image_build, packages
from citadelle.deploy.images.packages import Package
from tests.unit import factory


@pytest.mark.parametrize(
    ("package", "told"),
    [
        ("etcd-server 3.5.30-2", 0),
        ("etcd-server 1:3.5.100+dfsg-1+b1", 0),
        ("etcd-server 3.6.1+really3.5.31-1", 0),
        ("etcd-server 3.6.0~rc1-1", 1),
        ("pgbouncer 1.26.1-1", 0),
        ("pgbouncer 1.27.0-1", 1),
        ("pgbackrest 2.60.0-1", 0),
        ("pgbackrest 2.55.1-1", 1),
        ("curl 99.0-1", 0),
    ],
)
def test_build_warns_once_about_an_untested_version(tmp_path, monkeypatch, capsys, package, told):
    """The warning appears once, however many images hold the package."""
    name, version = package.split()
    monkeypatch.setattr(image_build, "follow_edition", lambda _: None)
    monkeypatch.setattr(availability, "verified_ids", dict)
    monkeypatch.setattr(availability, "known", lambda _: set())
    monkeypatch.setattr(images, "missing", lambda _: [])
    monkeypatch.setattr(engine.images, "get", lambda _: SimpleNamespace(id="sha256:1"))
    monkeypatch.setattr(packages, "installed", lambda _: [Package("deb", name, version)])
    image_build.build(factory.cluster(Home(tmp_path)), Steps())
    said = " ".join(capsys.readouterr().out.split())

    assert said.count(version) == said.count("nox -s verify") == told


def test_manual_states_the_ranges():
    page = (ROOT / "docs" / "installation.md").read_text(encoding="utf-8")

    for name, oldest, last in freshness.TESTED_RANGES.values():
        assert f"| {name} | {oldest} à {last}.x |" in page

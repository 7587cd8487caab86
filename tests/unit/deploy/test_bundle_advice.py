"""Test what a site is told when its bundle lacks an image that its cluster needs."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.deploy.images import availability, image_build, indexes, naming
from tests.unit import factory

EDITION = "20261230-0800"


class BuildStartedError(Exception):
    """The images would be built."""


@pytest.fixture
def install(monkeypatch, tmp_path):
    """Return a function that installs a bundle, exported with some variables, offline."""

    def install(**variables):
        settings = factory.topology(**variables).settings
        names = {images.bundle_name(stage, EDITION, settings) for stage in images.STAGES}
        labels = {images.EXTENSIONS_LABEL: ",".join(settings.pg_extensions)}
        monkeypatch.setattr(availability, "verified_ids", lambda: dict.fromkeys(names, "sha256:0"))
        monkeypatch.setattr(availability, "known", lambda *_: names)
        monkeypatch.setattr(engine.images, "get", lambda _: engine.images.Image("", labels))

    monkeypatch.setattr(naming, "EDITION", tmp_path / "edition")
    monkeypatch.setattr(engine.images, "identifiers", lambda *_: {})
    monkeypatch.setattr(indexes, "read", Mock(side_effect=CitadelleError("aucune route")))
    monkeypatch.setattr(image_build, "_adopt", lambda *_: [])
    monkeypatch.setattr(image_build, "_make", Mock(side_effect=BuildStartedError))
    return install


def refusal(**variables):
    """Return the error of a build for a site that has these variables."""
    with pytest.raises(CitadelleError) as error:
        image_build.build(factory.cluster(**variables), Steps())
    return str(error.value)


@pytest.mark.parametrize(
    ("exporter", "site", "advised"),
    [
        ({}, {"PG_EXTENSIONS": "postgis-3,cron"}, "PG_EXTENSIONS= dans"),
        ({"PG_EXTENSIONS": "postgis-3,cron"}, {}, "PG_EXTENSIONS=cron,postgis-3 dans"),
        ({"PG_PACKAGES": "pgdg"}, {}, "PG_PACKAGES=pgdg dans"),
        ({"PG_MAJOR": "18", "PG_EXTENSIONS": "cron"}, {}, "PG_MAJOR=18 et PG_EXTENSIONS=cron dans"),
    ],
)
def test_site_is_told_what_the_bundle_was_exported_with(install, exporter, site, advised):
    install(**exporter)

    assert f"écrivez {advised} .env" in refusal(**site)


def test_site_is_told_what_to_export(install):
    install()

    said = refusal(PG_EXTENSIONS="postgis-3,cron")

    assert "« invoke certs airgap.export »" in said
    assert said.endswith("  PG_MAJOR=17\n  PG_EXTENSIONS=cron,postgis-3\n  PG_PACKAGES=debian")


def test_images_of_other_sources_need_a_new_export(install, monkeypatch):
    """A partial bundle has brought the code without its images, so no variable would help."""
    install()
    monkeypatch.setitem(naming._contents(naming.SOURCES), "pg", b"changed")

    said = refusal()

    assert "écrivez" not in said
    assert "airgap.export" in said


def test_deleted_images_are_installed_again(install, monkeypatch):
    install()
    monkeypatch.setattr(availability, "known", lambda *_: {"autre/image:1"})

    assert "Relancez airgap-install" in refusal()


def test_site_that_names_a_mirror_builds(install):
    install()

    with pytest.raises(BuildStartedError):
        refusal(PG_EXTENSIONS="cron", DEBIAN_MIRROR="http://miroir.test/debian")


def test_site_that_reaches_the_mirror_builds(install, monkeypatch):
    install()
    monkeypatch.setattr(indexes, "read", lambda _: [])

    with pytest.raises(BuildStartedError):
        refusal(PG_EXTENSIONS="cron")

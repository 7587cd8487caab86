"""Test the choice of PGDG, the dates of package indexes, and the verdict on a version."""

import json
from datetime import UTC, datetime, timedelta
from email.utils import format_datetime

import pytest

from citadelle.apply.checks import version_check
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.deploy.images import (
    debian,
    freshness,
    image_build,
    indexes,
    package_source,
    packages,
    testing,
)
from citadelle.deploy.images.package_source import PackageSource
from citadelle.model.validation import inventory_rules
from tests.unit import factory

DOCKERFILE = (images.SOURCES / "Dockerfile").read_text()
STALE = "index|forky|Fri, 30 Oct 2020 08:08:01 UTC|Fri, 06 Nov 2020 08:08:01 UTC\n"


def test_only_etcd_stays_on_testing():
    """Any other stage that kept testing as a source could install its libc."""
    recipe = image_build.Dockerfile(PackageSource("http://miroir.test").recipe(DOCKERFILE))
    code = (line for stage in ("pg", "pgbouncer") for line in recipe.only(stage).splitlines())

    assert [line for line in code if "forky" in line and not line.startswith("#")] == []
    assert "install-from-testing" not in recipe.only("pg") + recipe.only("pgbouncer")
    assert recipe.needs("etcd") == {"forky"}
    assert PackageSource().recipe(DOCKERFILE) == DOCKERFILE


def test_source_names_the_images_and_the_mirror_does_not_name_a_bundle():
    """The offline site knows the source, but not the mirror that the exporter used."""
    sources = ({}, {"PG_PACKAGES": "pgdg"}, {"PG_PACKAGES": "pgdg", "PGDG_MIRROR": "http://a.test"})
    found = [factory.topology(**variables) for variables in sources]
    debian, pgdg, mirror = (images.bundle_name("pgbouncer", s=one.settings) for one in found)

    assert len({images.name(one, "pgbouncer") for one in found}) == len(sources)
    assert images.bundle_name("pgbouncer") == debian != pgdg == mirror


@pytest.mark.parametrize(
    "variables",
    [
        {"PG_PACKAGES": "pgdg", "PGDG_MIRROR": "https://moi:sesame@miroir.test/apt"},
        {"PG_PACKAGES": "pgdg", "PGDG_MIRROR": "http://miroir.test/apt trixie-pgdg"},
        {"PGDG_MIRROR": "http://miroir.test/apt"},
    ],
)
def test_mirror_is_refused(variables):
    """The images would keep the password, and a mirror without PG_PACKAGES has no effect."""
    with pytest.raises(CitadelleError, match="PGDG_MIRROR") as caught:
        factory.topology(**variables)

    assert "sesame" not in str(caught.value)


@pytest.mark.parametrize("content", [None, "-----BEGIN PGP PRIVATE KEY BLOCK-----"])
def test_key_is_refused(tmp_path, content):
    """The file is missing, or would put a private key in the images."""
    if content:
        (tmp_path / "cle.asc").write_text(content)
    cluster = factory.cluster(Home(tmp_path), PG_PACKAGES="pgdg", PGDG_KEY="cle.asc")

    with pytest.raises(CitadelleError, match=r"PGDG_KEY.*gpg --export --armor"):
        package_source.of(cluster, "base")


@pytest.mark.parametrize(
    ("key", "warned"),
    [
        *((key, False) for key in ("", "pgdg.asc", "./pgdg-2027.asc")),
        *((key, True) for key in ("cle.asc", "cles/pgdg.asc", "/etc/pgdg.asc", "../pgdg.asc")),
    ],
)
def test_key_that_nothing_keeps_is_told(key, warned):
    """Otherwise its loss would only show on another workstation, or after a disaster."""
    found = inventory_rules.warnings(factory.topology(PG_PACKAGES="pgdg", PGDG_KEY=key))

    assert ["ni le coffre ni git" in one for one in found] == [True] * warned


@pytest.mark.parametrize(
    ("suite", "days", "expired"),
    [("trixie", 90, False), ("trixie-pgdg", 30, False), ("trixie-pgdg", 32, True)],
)
def test_index_without_an_expiry_date_is_judged_by_suite_and_age(suite, days, expired):
    """Debian's stable index only changes at a point release; PGDG's changes all the time."""
    date = format_datetime(datetime.now(UTC) - timedelta(days=days))
    found = indexes.parse(f"index|{suite}|{date}|\n")

    assert [one.expired for one in found] == [expired]
    assert indexes.load(indexes.dump(found)) == found


@pytest.mark.parametrize(("version", "told"), [("18.6", True), ("18.7", False)])
def test_new_cluster_is_told_what_upgrade_refuses(monkeypatch, capsys, version, told):
    """The warning gives the version, the date of its index and what to do."""
    monkeypatch.setattr(engine.cli, "docker", lambda *_, **__: f"postgres (PostgreSQL) {version}")
    monkeypatch.setattr(engine.images, "get", engine.images.Image)
    monkeypatch.setattr(freshness, "built_from", lambda _: indexes.parse(STALE))
    version_check.warn_new_cluster(factory.cluster(PG_MAJOR="18"))
    said = " ".join(capsys.readouterr().out.split())
    words = (version, "forky du 30/10/2020, expiré", "miroir à jour", "PG_PACKAGES=pgdg")

    assert [word in said for word in words] == [told] * len(words)


@pytest.mark.parametrize(
    ("mirror", "files"),
    [
        ("", []),
        ("http://miroir.test/debian", ["sources.list"]),
        ("https://miroir.test/debian", ["sources.list", "authorities.crt"]),
    ],
)
def test_present_base_image_gets_the_mirror(mirror, files):
    """Debian's image has no certificate authority."""
    assert [*debian._apt_files(factory.topology(DEBIAN_MIRROR=mirror).settings)] == files


@pytest.mark.parametrize(("etcd", "blamed"), [("3.5.16-4", True), ("3.5.31-1", False)])
def test_testing_is_blamed_for_a_failed_build_only_if_it_lacks_a_package(monkeypatch, etcd, blamed):
    versions = {"etcd-server": etcd, "etcd-client": etcd, "pgbouncer": "9.0", "pgbackrest": "9.0"}
    updates = {packages.Update(f"{name}/forky", "0", one, None) for name, one in versions.items()}
    monkeypatch.setattr(packages, "find_updates", lambda *_: packages.Offer(updates))
    said = testing.explain(factory.topology().settings, "image") or ""

    assert (etcd in said, "DEBIAN_TESTING_MIRROR" in said) == (blamed, blamed)
    assert "pgdg" not in said  # PGDG has no etcd


def test_recorded_versions_are_within_the_tested_ranges():
    lines = json.loads(testing.VERIFIED.read_bytes())["packages"]
    held = [packages.Package("deb", *line.split()) for line in lines]

    assert {one.name for one in held} >= freshness.TESTED_RANGES.keys()
    assert freshness.untested_warnings(held) == []

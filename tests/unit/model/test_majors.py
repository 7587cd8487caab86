"""Test that the images, the upgrade and the manual follow the table of major versions."""

import re
from dataclasses import replace

import pytest

from citadelle.apply.checks import version_check
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import ROOT
from citadelle.deploy.images import naming, testing
from citadelle.model.settings.majors import DEBIAN, MAJORS
from citadelle.recovery.upgrade import upgrade
from tests.unit import factory


def matches_in(pattern, path):
    return set(re.findall(pattern, (ROOT / path).read_text(encoding="utf-8"), re.MULTILINE))


@pytest.fixture
def with_19(monkeypatch):
    """Add the one entry that PostgreSQL 19 needs."""
    monkeypatch.setitem(MAJORS, "19", replace(MAJORS["18"], minimum="19.1"))


def test_dockerfile_names_no_server_version():
    assert matches_in(r"postgresql-(?:server-dev-)?(\d+)", "docker/Dockerfile") == set()


@pytest.mark.usefixtures("with_19")
def test_every_later_version_is_followed_in_testing():
    [pattern] = matches_in(r"^Package: /(.+)/$", "docker/apt/forky.pref")
    pinned = {number for number in MAJORS if re.search(pattern, f"postgresql-{number}")}

    assert pinned == {*MAJORS} - {DEBIAN}


@pytest.mark.usefixtures("with_19")
@pytest.mark.parametrize(
    ("major", "held", "debian", "minimums"),
    [("17", "17", "17", ""), ("18", "17 18", "17", "18.6"), ("19", "18 19", "", "18.6 19.1")],
)
def test_image_holds_its_version_and_the_previous_one(major, held, debian, minimums):
    assert naming.version_arguments(major) == {
        "PG_MAJOR": major,
        "PG_MAJORS": held,
        "PG_DEBIAN_MAJOR": debian,
        "POSTGRESQL_MINIMUMS": minimums,
    }


@pytest.mark.usefixtures("with_19")
def test_failed_build_looks_for_both_versions():
    """Debian testing drops a version when it takes the next one."""
    settings = replace(factory.CLUSTER.settings, pg_major="19")

    assert {"postgresql-18", "postgresql-19"} <= testing._minimum_versions(settings).keys()


@pytest.mark.usefixtures("with_19")
def test_upgrade_goes_one_version_at_a_time():
    version_check.require_next("17", "18")
    version_check.require_next("18", "19")

    with pytest.raises(CitadelleError, match="d'abord « invoke upgrade --to 18 »"):
        upgrade.prepare_images(
            factory.CLUSTER, factory.CLUSTER.with_settings(pg_major="19"), Steps()
        )


def test_example_names_each_version():
    [comment] = matches_in(r"^# Version majeure de PostgreSQL((?s:.*?))^PG_MAJOR=", ".env.example")

    assert re.findall(r"(\d+) \(", comment) == [*MAJORS]


def test_manual_has_the_table():
    row = r"^\| PostgreSQL (\d+) \| (\S+) au moins \| Debian (\w+) \|"

    assert matches_in(row, "docs/installation.md") == {
        (number, f"{number}.{major.fixed}", "13" if number == DEBIAN else "testing")
        for number, major in MAJORS.items()
    }

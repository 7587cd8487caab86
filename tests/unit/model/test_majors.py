"""Test that the files which cannot import the table of major versions agree with it."""

import re

import pytest

from citadelle.base.workspace import ROOT
from citadelle.model.settings.majors import DEBIAN, MAJORS


def matches_in(pattern, path):
    return set(re.findall(pattern, (ROOT / path).read_text(encoding="utf-8"), re.MULTILINE))


@pytest.mark.parametrize(
    ("path", "expected"),
    [("docker/Dockerfile", {*MAJORS}), ("docker/apt/forky.pref", {*MAJORS} - {DEBIAN})],
)
def test_images_install_each_version(path, expected):
    assert matches_in(r"postgresql-(\d+)", path) == expected


def test_example_names_each_version():
    [comment] = matches_in(r"^# Version majeure de PostgreSQL((?s:.*?))^PG_MAJOR=", ".env.example")

    assert re.findall(r"(\d+) \(", comment) == [*MAJORS]


def test_manual_has_the_table():
    assert matches_in(r"^\| (\d+) \| Debian (\w+) \| (\S+) \|", "docs/mises-a-jour.md") == {
        (number, "13" if number == DEBIAN else "testing", f"{number}.{major.fixed}")
        for number, major in MAJORS.items()
    }

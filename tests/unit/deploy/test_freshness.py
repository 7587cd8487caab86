"""Test the date up to which the images in use are known to include Debian's fixes."""

from __future__ import annotations

import json
from datetime import UTC, date, datetime
from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.clients.engine.images import Step
from citadelle.deploy.images import freshness, indexes

# In this `docker image history`, a recent label sits on older layers from the builder's cache.
LAYERS = """\
2026-12-17T08:00:00Z /bin/sh -c #(nop)  LABEL fr.citadelle.cluster=citadelle
2026-11-20T08:00:00Z |1 UID_ETCD=901 /bin/sh -c apt-get update && apt-get install -y curl
2026-11-03T08:00:00Z |1 EDITION= /bin/sh -c apt-get update && apt-get dist-upgrade -y
2026-01-01T08:00:00Z /bin/sh -c #(nop) ADD file:base
"""
RECENT = "2026-12-01T08:00:00+00:00 RUN /bin/sh -c apt-get update # buildkit\n"


def steps(text: str) -> list[Step]:
    """Return such a history as the engine's API gives it."""
    rows = (line.split(" ", 1) for line in text.splitlines())
    return [Step(datetime.fromisoformat(moment), command, 0) for moment, command in rows]


@pytest.fixture
def home(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Home:
    """Return an empty home, and have two images known to the engine."""
    layers = {"ancienne": LAYERS, "récente": RECENT}

    def history(name: str) -> list[Step]:
        if name not in layers:
            raise CitadelleError("No such image")
        return steps(layers[name])

    monkeypatch.setattr(engine.images, "history", history)
    monkeypatch.setattr(engine.images, "get", engine.images.Image)
    freshness._made.cache_clear()
    (tmp_path / "build").mkdir()
    return Home(tmp_path)


def test_oldest_packages_set_the_date(home: Home) -> None:
    """The oldest layer that installed packages decides, since it may hold a vulnerability."""
    assert freshness.as_of(home, {"ancienne", "récente"}) == date(2026, 11, 3)


@pytest.mark.parametrize("images", [set(), {"récente", "effacée"}])
def test_unknown_images_have_no_date(home: Home, images: set[str]) -> None:
    """Either no container runs, or one of the images was deleted."""
    assert freshness.as_of(home, images) is None


def test_check_that_found_nothing_counts(home: Home) -> None:
    """Debian had nothing newer that day, for these very images."""
    home.debian.write_text(json.dumps({"date": "2026-12-10", "images": ["ancienne"]}))

    assert freshness.as_of(home, {"ancienne"}) == date(2026, 12, 10)
    assert freshness.as_of(home, {"ancienne", "récente"}) == date(2026, 11, 3)


def test_earlier_check_makes_nothing_older(home: Home) -> None:
    """The images may have been built after the check."""
    home.debian.write_text(json.dumps({"date": "2026-11-10", "images": ["récente"]}))

    assert freshness.as_of(home, {"récente"}) == date(2026, 12, 1)


def test_confirmation_is_read_again(home: Home) -> None:
    freshness.confirm_up_to_date(home, ["ancienne"])

    assert freshness.as_of(home, {"ancienne"}) == freshness.today()


def index(suite: str, month: int, *, expired: bool = True) -> indexes.Index:
    """Return an index of the first of a month, valid for a week."""
    first, eighth = (datetime(2026, month, day, tzinfo=UTC) for day in (1, 8))
    return indexes.Index(suite, first, eighth, expired)


def set_image_indexes(monkeypatch, *seen):
    """Have every image built from these indexes."""
    labels = {"indexes": indexes.dump(seen)}
    monkeypatch.setattr(engine.images, "get", lambda name: engine.images.Image(name, labels))


@pytest.mark.parametrize("suite", ["trixie-security", "trixie-pgdg"])
def test_stale_mirror_does_not_make_images_younger(home, monkeypatch, suite):
    """Neither a build nor a check can give a date later than the mirror's index."""
    set_image_indexes(monkeypatch, index(suite, 9))
    assert freshness.as_of(home, {"récente"}) == date(2026, 9, 1)

    freshness.confirm_up_to_date(home, ["récente"], [index(suite, 10)])
    assert freshness.as_of(home, {"récente"}) == date(2026, 10, 1)
    assert freshness.indexes_of(home, {"récente"}) == [index(suite, 10)]


def test_index_newer_than_cached_layers_is_ignored(home, monkeypatch):
    """The mirror was updated after the builder cached these packages."""
    set_image_indexes(monkeypatch, index("forky", 10), index("trixie-security", 12, expired=False))

    assert freshness.indexes_of(home, {"ancienne"}) == [index("forky", 10)]


def test_remembered_images_are_not_asked_again(home, monkeypatch):
    """The engine is asked only about an image that was not noted, or that it did not know then."""
    freshness.cache_dates(home, {"ancienne", "effacée"})
    freshness._made.cache_clear()
    asked = []
    monkeypatch.setattr(engine.images, "history", lambda name: asked.append(name) or steps(RECENT))

    assert freshness.as_of(home, {"ancienne", "effacée"}) == date(2026, 11, 3)
    assert asked == ["effacée"]

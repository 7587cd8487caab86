"""Test the record of a major upgrade, and the detection of versions without security fixes."""

from __future__ import annotations

from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.observe.operations import upgrade_state
from citadelle.observe.operations.upgrade_state import Change, Stage


def home(folder: Path, stage: Stage) -> Home:
    """Return a home whose version is being changed."""
    place = Home(folder)
    place.build.mkdir()
    upgrade_state.save(place, Change("17", "18", "pg1", "pg2", "2026-12-17T10:41:00+00:00", stage))
    return place


def test_unreadable_file_is_told(tmp_path: Path) -> None:
    """A file that was edited by hand must not cause a traceback."""
    place = home(tmp_path, Stage.KEPT)
    place.upgrade.write_text("{}")

    with pytest.raises(CitadelleError, match="illisible"):
        upgrade_state.load(place)


@pytest.mark.parametrize(
    ("version", "lacks"),
    [("17.12 (Debian 17.12-0+deb13u1)", False), ("17.9", True), ("18.6 (Debian)", True)],
)
def test_version_without_fixes_is_flagged(version: str, lacks: bool) -> None:
    """A newer major version may lack fixes that an older one has."""
    assert bool(upgrade_state.flawed(version)) is lacks

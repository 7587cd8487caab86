"""Test when the automatic restore drill of the last backup is due."""

from __future__ import annotations

import os
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from backup import drill

PARIS = ZoneInfo("Europe/Paris")
MONDAY = "full 0 04:00"


@pytest.mark.parametrize(
    ("since", "told", "expected"),
    [
        # The 14th and the 21st are Mondays.
        (15, None, False),
        (13, None, True),
        (1, 15, False),
        (1, 13, True),
    ],
)
def test_week_without_a_restoration_is_made_up_for(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    since: int,
    told: int | None,
    expected: bool,
) -> None:
    """It counts from the last one, or from the day when this was begun."""
    for name, day in (("SINCE", since), ("TOLD", told)):
        path = tmp_path / name
        monkeypatch.setattr(drill, name, path)
        if day:
            path.touch()
            at = datetime(2026, 12, day, 12, tzinfo=PARIS).timestamp()
            os.utime(path, (at, at))

    assert drill.due(MONDAY, datetime(2026, 12, 17, 12, tzinfo=PARIS)) is expected


@pytest.mark.parametrize(
    ("saved", "free", "reason"),
    [
        ([], 1 << 50, "aucune sauvegarde"),
        # The first one after `invoke upgrade` is not there yet.
        ([1], 1 << 50, "aucune sauvegarde"),
        ([2], 1 << 20, "nécessaires"),
    ],
)
def test_nothing_is_said_of_what_cannot_be_tried(
    monkeypatch: pytest.MonkeyPatch, saved: list[int], free: int, reason: str
) -> None:
    """It is no fault of the backup's."""
    backups = [{"database": {"id": i}, "info": {"size": 5}} for i in saved]
    monkeypatch.setattr(drill, "info", lambda: {"backup": backups, "db": [{"id": 1}, {"id": 2}]})
    monkeypatch.setattr(drill, "room", lambda: free)
    with pytest.raises(drill.UntriedError, match=reason):
        drill.drill("postgres")

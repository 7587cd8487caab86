"""Test when the automatic restore drill of the last backup is due, and what it erases."""

from __future__ import annotations

import json
import os
from datetime import datetime
from pathlib import Path
from unittest.mock import Mock
from zoneinfo import ZoneInfo

import pytest
from backup import drill
from backup.archives import ordering

from tests.unit.fake_engines import read, write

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
        # The clock was ahead then.
        (1, 31, True),
        (31, None, True),
    ],
)
def test_week_without_a_restoration_is_made_up_for(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    since: int,
    told: int | None,
    expected: bool,
) -> None:
    """The week starts at the last drill, or on the day when drills began."""
    for name, day in (("SINCE", since), ("DRILL_RESULT", told)):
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
        # The first backup after `invoke upgrade` has not been taken yet.
        ([1], 1 << 50, "aucune sauvegarde"),
        ([2], 1 << 20, "nécessaires"),
    ],
)
def test_drill_that_cannot_start_is_not_a_failure(
    monkeypatch: pytest.MonkeyPatch, saved: list[int], free: int, reason: str
) -> None:
    """A drill that cannot start is not a failure of the backup."""
    backups = [{"database": {"id": i}, "info": {"size": 5}} for i in saved]
    monkeypatch.setattr(drill, "info", lambda: {"backup": backups, "db": [{"id": 1}, {"id": 2}]})
    monkeypatch.setattr(drill, "room", lambda: free)
    with pytest.raises(drill.UntriedError, match=reason):
        drill.drill("postgres")


def test_start_erases_the_copy_of_an_interrupted_drill_and_nothing_else(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its volume also holds the last result, and the archives that are not collected yet."""
    volume, root = tmp_path / "drill", drill.DRILL_RESULT.parent
    for module, names in ((drill, "DATA FOLDER SINCE DRILL_RESULT"), (ordering, "RESULTS")):
        for name in names.split():
            monkeypatch.setattr(module, name, volume / getattr(module, name).relative_to(root))
    order = ordering.Order("dpi-1", "dpi", 0, 1, pitr=False)
    monkeypatch.setattr(ordering, "ORDERS", tmp_path / "orders.json")
    ordering.ORDERS.write_text(json.dumps({"orders": [order._asdict()]}))
    kept = {"found.json": "{}", "since": "", "archives/dpi-1/dump": "encrypted rows"}
    write(volume, kept | {"pgdata/base/table": "rows", "restore/state": "half done"})
    os.utime(drill.SINCE, (1, 1))
    monkeypatch.setattr("sys.argv", ["drill.py", "", "Europe/Paris", "postgres"])
    monkeypatch.setattr(drill, "time", Mock(sleep=Mock(side_effect=KeyboardInterrupt)))

    with pytest.raises(KeyboardInterrupt):
        drill.main()

    assert read(volume) == kept
    assert drill.SINCE.stat().st_mtime == 1

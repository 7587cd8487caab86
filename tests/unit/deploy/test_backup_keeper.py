"""Test when a backup is due, and how gaps in the archives are found."""

from __future__ import annotations

import json
import os
import time
from datetime import datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from backup import keeper

PARIS = ZoneInfo("Europe/Paris")
# A Thursday.
NOW = datetime(2026, 12, 17, 15, 30, tzinfo=PARIS)
APPOINTMENTS = ["full 6 02:00", "diff * 02:00"]


def taken(kind: str, day: int, hour: int = 2, first: int = 10) -> dict[str, Any]:
    """Return a backup of December."""
    start = datetime(2026, 12, day, hour, 1, tzinfo=PARIS).timestamp()
    return {
        "type": kind,
        "start": start,
        "first": first,
        "version": "17",
        "stanza": "main",
        "abandoned": False,
    }


@pytest.mark.parametrize(
    ("backups", "expected"),
    [
        # The first of all is the operator's.
        ([], None),
        ([taken("full", 13), taken("diff", 17)], None),
        ([taken("full", 13), taken("diff", 16)], "diff"),
        # Sunday's was missed; a differential one does not stand for it.
        ([taken("full", 6), taken("diff", 17)], "full"),
        ([taken("full", 17)], None),
        # A backup taken by hand counts, if it is as good.
        ([taken("full", 13), taken("incr", 17, 9)], "diff"),
    ],
)
def test_missed_backup_is_due(backups: list[dict[str, Any]], expected: str | None) -> None:
    """Whatever the reason: a night without power is made up for."""
    known = {"backups": backups, "gaps": [], "since": 0, "stanza": "main", "version": "17"}

    assert keeper.due(known, APPOINTMENTS, NOW) == expected


@pytest.mark.parametrize(
    ("following", "hours", "version", "expected"),
    [
        (20, 1, "17", "incr"),
        (10, 1, "17", None),
        # A number that no WAL has reached, in a file that a stolen PostgreSQL left: once is enough.
        (9999, -1, "17", None),
        # `invoke upgrade` takes the first backup of a version.
        (20, 1, "18", None),
    ],
)
def test_gap_is_closed_by_a_backup(
    following: int, hours: int, version: str, expected: str | None
) -> None:
    """Nothing can be replayed across it: only one of after it restores what came since."""
    backup = taken("full", 17)
    gap = {"next": following, "until": backup["start"] + 3600 * hours}
    known = {"backups": [backup], "gaps": [gap], "since": 0, "stanza": "main", "version": version}

    assert keeper.due(known, APPOINTMENTS, NOW) == expected


def test_failed_backup_is_taken_again_soon() -> None:
    """Then ever later, up to ten minutes; one that succeeds begins anew."""
    waits = [0]
    for failed in (True, True, True, True, True, True, False, True):
        waits.append(keeper.rest(failed, waits[-1]))

    assert waits == [0, 60, 120, 240, 480, 600, 600, 0, 60]


def test_measures_say_what_is_late(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Since its appointment, thirteen hours and a half ago; the last of each kind, and the WAL."""
    monkeypatch.setattr(keeper, "MEASURES", tmp_path / "measures.prom")
    monkeypatch.setattr(keeper, "soundness", lambda _: ())
    rows = [taken("full", 13) | {"stop": 100}, taken("diff", 16) | {"stop": 200}]
    drill = {"date": 250.0, "problems": ["page abîmée"]}
    known = {"backups": rows, "archived": 300.5, "since": 50.5, "drill": drill}
    keeper.measure(known, APPOINTMENTS, NOW, busy=False)

    assert (tmp_path / "measures.prom").read_text().splitlines() == [
        "citadelle_backup_overdue_seconds 48600",
        'citadelle_backup_last_timestamp_seconds{type="full"} 100',
        'citadelle_backup_last_timestamp_seconds{type="diff"} 200',
        "citadelle_repository_created_timestamp_seconds 50",
        "citadelle_archive_last_timestamp_seconds 300",
        "citadelle_drill_last_timestamp_seconds 250",
        "citadelle_drill_problems 1",
    ]


def test_backup_is_ever_later(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Since the first appointment that was missed, whatever failed since; without WAL, no age."""
    monkeypatch.setattr(keeper, "MEASURES", tmp_path / "measures.prom")
    monkeypatch.setattr(keeper, "soundness", lambda _: ())
    rows = [taken("full", 13) | {"stop": 100}]
    known = {"backups": rows, "archived": None, "since": 50.5, "drill": None}
    keeper.measure(known, APPOINTMENTS, NOW, busy=False)

    # Monday's, at two in the morning.
    late = (NOW - datetime(2026, 12, 14, 2, tzinfo=PARIS)).total_seconds()
    assert (tmp_path / "measures.prom").read_text().splitlines() == [
        f"citadelle_backup_overdue_seconds {late:.0f}",
        'citadelle_backup_last_timestamp_seconds{type="full"} 100',
        "citadelle_repository_created_timestamp_seconds 50",
    ]
    # One of a large database takes hours: it has a day.
    keeper.measure(known, APPOINTMENTS, NOW, busy=True)
    first = (tmp_path / "measures.prom").read_text().splitlines()[0]
    assert first == f"citadelle_backup_overdue_seconds {late - 86400:.0f}"


def test_measures_say_what_is_lacking():
    """Not a gap older than every backup, nor a change of version; GOVERNANCE is no lock."""
    gaps = [(2, 5, "A"), (12, 15, "B"), (20, 99, None)]
    known = {
        "backups": [{"last": 10, "damage": "bundle/1 manque", "error": False}],
        "damaged_nodes": [],
        "gaps": [dict(zip(("last", "next", "segment"), gap, strict=True)) for gap in gaps],
        "copies": {"sftp": {"date": 0}, "s3": {"date": 70, "days": 60, "lock": "GOVERNANCE"}},
    } | {"lsn": 32, "since": 50, "verified": 60, "damaged_wal": ["C"], "unexplained": False}

    assert [*keeper.soundness(known)] == [
        "citadelle_archive_lsn_bytes 32",
        'citadelle_archive_gap_segments{segment="B"} 2',
        "citadelle_repository_damaged 2",
        "citadelle_verify_last_timestamp_seconds 60",
        'citadelle_copy_last_timestamp_seconds{copie="sftp"} 50',
        'citadelle_copy_last_timestamp_seconds{copie="s3"} 70',
        "citadelle_copy_lock_days 0.0",
    ]


@pytest.fixture
def told(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where the container that restores says what it found."""
    monkeypatch.setattr(keeper, "TOLD", tmp_path / "drill.json")
    monkeypatch.setattr(keeper, "DRILL", tmp_path / "kept.json")
    return tmp_path / "drill.json"


def test_last_restoration_is_kept(told: Path) -> None:
    """Unless somebody has restored since."""
    found = {"date": 20.0, "seconds": 3.0, "problems": ["page abîmée"]}
    told.write_text(json.dumps(found))
    keeper.hear()
    assert json.loads(keeper.DRILL.read_text()) == found

    keeper.drilled(30, 4, [])
    keeper.hear()
    assert json.loads(keeper.DRILL.read_text())["date"] == 30


def test_lie_about_a_restoration_is_not_kept(told: Path) -> None:
    """Whoever took that container over may not silence warnings for ever, nor stop the backups."""
    lies = [
        "",
        "[]",
        "{}",
        '{"date": "x", "seconds": 0, "problems": []}',
        " " * 5000 + '{"date": 1, "seconds": 0, "problems": []}',
        '{"date": 1, "seconds": 1e999, "problems": []}',
        '{"date": 1, "seconds": 0, "problems": []}'.replace("1", "1" + "0" * 400),
    ]
    lies.append(json.dumps({"date": time.time() + 60, "seconds": 0, "problems": []}))
    for lie in lies:
        told.write_text(lie)
        keeper.hear()
    told.unlink()
    os.mkfifo(told)
    keeper.hear()
    told.unlink()
    other = told.with_name("other")
    other.write_text('{"date": 1, "seconds": 0, "problems": []}')
    told.symlink_to(other)
    keeper.hear()

    assert not keeper.DRILL.exists()

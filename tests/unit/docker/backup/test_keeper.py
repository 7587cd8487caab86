"""Test when a backup is due, and how gaps in the archives are found."""

from __future__ import annotations

import json
import os
import time
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from backup import keeper

PARIS = ZoneInfo("Europe/Paris")
# This day is a Thursday.
NOW = datetime(2026, 12, 17, 15, 30, tzinfo=PARIS)
SCHEDULE = ["full 6 02:00", "diff * 02:00"]


def december_backup(kind: str, day: int, hour: int = 2, first: int = 10) -> dict[str, Any]:
    """Return a backup of December."""
    start = datetime(2026, 12, day, hour, 1, tzinfo=PARIS).timestamp()
    return {
        "type": kind,
        "taken": start,
        "set_back": False,
        "first": first,
        "version": "17",
        "stanza": "main",
        "abandoned": False,
        "damage": "",
    }


@pytest.mark.parametrize(
    ("backups", "expected"),
    [
        # The very first backup is left to the operator's command.
        ([], None),
        ([december_backup("full", 13), december_backup("diff", 17)], None),
        ([december_backup("full", 13), december_backup("diff", 16)], "diff"),
        # Sunday's full backup was missed, and a differential one does not replace it.
        ([december_backup("full", 6), december_backup("diff", 17)], "full"),
        ([december_backup("full", 17)], None),
        # A manual backup counts only if it is at least as complete as the scheduled one.
        ([december_backup("full", 13), december_backup("incr", 17, 9)], "diff"),
    ],
)
def test_missed_backup_is_due(backups: list[dict[str, Any]], expected: str | None) -> None:
    """A backup that was missed, for example during a power cut, is taken later."""
    known = {"backups": backups, "gaps": [], "since": 0, "stanza": "main", "version": "17"}

    assert keeper.due(known, SCHEDULE, NOW) == expected


@pytest.mark.parametrize(
    ("following", "hours", "version", "expected"),
    [
        (20, 1, "17", "incr"),
        (10, 1, "17", None),
        # A compromised node may archive a segment with a far higher number. That must cause only
        # one backup.
        (9999, -1, "17", None),
        # `invoke upgrade` takes the first backup of a version.
        (20, 1, "18", None),
    ],
)
def test_gap_is_closed_by_a_backup(
    following: int, hours: int, version: str, expected: str | None
) -> None:
    """WAL cannot be replayed across a gap, so later writes need a new backup."""
    backup = december_backup("full", 17)
    gap = {"next": following, "until": backup["taken"] + 3600 * hours}
    known = {"backups": [backup], "gaps": [gap], "since": 0, "stanza": "main", "version": version}

    assert keeper.due(known, SCHEDULE, NOW) == expected


def backups_taken(rows: list[dict[str, Any]], clock: datetime, hours: int) -> list[str]:
    """Run the schedule every half hour, and return when each backup started."""
    known = {"backups": rows, "gaps": [], "since": 0, "stanza": "main", "version": "17"}
    found = []
    for now in (clock + timedelta(minutes=30 * step) for step in range(2 * hours)):
        if kind := keeper.due(known, SCHEDULE, now):
            rows.append(december_backup(kind, 1) | {"taken": now.timestamp()})
            found.append(f"{kind} {now:%d %H:%M}")
    return found


@pytest.mark.parametrize(
    ("step", "expected"),
    [
        (timedelta(0), ["diff 18 02:00"]),
        # The night's backup has been taken, and the clock shows its time again.
        (timedelta(hours=-2), ["diff 18 02:00"]),
        (timedelta(days=1), ["diff 18 03:00", "diff 19 02:00"]),
        (timedelta(days=-1), ["diff 16 03:00", "diff 17 02:00"]),
        (timedelta(days=-365), ["full 17 03:00", "diff 18 02:00"]),
    ],
)
def test_step_of_the_clock_neither_repeats_nor_delays_a_backup(
    step: timedelta, expected: list[str]
) -> None:
    rows = [december_backup("full", 13), december_backup("diff", 17)]

    assert backups_taken(rows, NOW.replace(hour=3, minute=0) + step, hours=30) == expected


def test_gap_is_closed_by_one_backup_after_the_clock_went_back() -> None:
    backup = december_backup("full", 17, hour=16)
    gap = {"next": 9999, "until": NOW.timestamp() - 60}
    known = {"backups": [backup], "gaps": [gap], "since": 0, "stanza": "main", "version": "17"}
    assert keeper.due(known, SCHEDULE, NOW) == "incr"

    backup["taken"] = NOW.timestamp()
    assert keeper.due(known, SCHEDULE, NOW) is None


@pytest.mark.parametrize(
    ("verified_in_days", "failed_in_days", "expected"),
    [(-1, None, False), (-8, None, True), (365, None, True), (-8, 0, False), (-8, 365, True)],
)
def test_verification_dated_in_the_future_delays_nothing(
    monkeypatch: pytest.MonkeyPatch, verified_in_days: int, failed_in_days: int, expected: bool
) -> None:
    last = {"error": "", "at": 0.0}
    if failed_in_days is not None:
        last = {"error": "échec", "at": NOW.timestamp() + failed_in_days * 86400}
    monkeypatch.setattr(keeper.jobs, "status", lambda _: last)
    known = {"verified": NOW.timestamp() + verified_in_days * 86400}

    assert keeper.verification_due(known, "full 5 05:00", NOW) is expected


def test_failed_backup_is_taken_again_soon() -> None:
    """The delay doubles up to ten minutes, and a success resets it."""
    waits = [0]
    for failed in (True, True, True, True, True, True, False, True):
        waits.append(keeper.retry_delay(failed, waits[-1]))

    assert waits == [0, 60, 120, 240, 480, 600, 600, 0, 60]


def test_measures_say_what_is_late(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """The backup was due thirteen and a half hours ago."""
    monkeypatch.setattr(keeper, "MEASURES", tmp_path / "measures.prom")
    monkeypatch.setattr(keeper, "integrity_metrics", lambda _: ())
    rows = [
        december_backup("full", 13) | {"stop": 100},
        december_backup("diff", 16) | {"stop": 200},
    ]
    drill = {"date": 250.0, "problems": ["page abîmée"]}
    known = {"backups": rows, "archived": 300.5, "since": 50.5, "drill": drill}
    keeper.measure(known, SCHEDULE, NOW, busy=False)

    assert (tmp_path / "measures.prom").read_text().splitlines() == [
        "citadelle_backup_overdue_seconds 48600",
        'citadelle_backup_last_timestamp_seconds{type="full"} 100',
        'citadelle_backup_last_timestamp_seconds{type="diff"} 200',
        "citadelle_repository_created_timestamp_seconds 50",
        "citadelle_archive_last_timestamp_seconds 300",
        "citadelle_drill_last_timestamp_seconds 250",
        "citadelle_drill_problems 1",
    ]


def test_overdue_time_counts_from_the_first_missed_backup(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The delay counts from the first missed backup. Without WAL, there is no archive metric."""
    monkeypatch.setattr(keeper, "MEASURES", tmp_path / "measures.prom")
    monkeypatch.setattr(keeper, "integrity_metrics", lambda _: ())
    rows = [december_backup("full", 13) | {"stop": 100}]
    known = {"backups": rows, "archived": None, "since": 50.5, "drill": None}
    keeper.measure(known, SCHEDULE, NOW, busy=False)

    # The first missed backup is Monday's, at two in the morning.
    late = (NOW - datetime(2026, 12, 14, 2, tzinfo=PARIS)).total_seconds()
    assert (tmp_path / "measures.prom").read_text().splitlines() == [
        f"citadelle_backup_overdue_seconds {late:.0f}",
        'citadelle_backup_last_timestamp_seconds{type="full"} 100',
        "citadelle_repository_created_timestamp_seconds 50",
    ]
    # A backup of a large database takes hours, so a running one is allowed a day.
    keeper.measure(known, SCHEDULE, NOW, busy=True)
    first = (tmp_path / "measures.prom").read_text().splitlines()[0]
    assert first == f"citadelle_backup_overdue_seconds {late - 86400:.0f}"


def test_measures_say_what_is_lacking():
    """Gaps before every backup or at an upgrade are ignored, and GOVERNANCE is not a lock."""
    gaps = [(2, 5, "A"), (12, 15, "B"), (20, 99, None)]
    known = {
        "backups": [{"last": 10, "damage": "bundle/1 manque", "error": False}],
        "damaged_nodes": [],
        "damaged_histories": ["00000002.history"],
        "gaps": [dict(zip(("last", "next", "segment"), gap, strict=True)) for gap in gaps],
        "copies": {
            "sftp": {"date": 0, "lost_count": 3},
            "s3": {"date": 70, "days": 60, "lock": "GOVERNANCE", "lost_count": 0},
        },
    } | {"lsn": 32, "since": 50, "verified": 60, "damaged_wal": ["C"], "unexplained": False}

    assert [*keeper.integrity_metrics(known)] == [
        "citadelle_archive_lsn_bytes 32",
        'citadelle_archive_gap_segments{segment="B"} 2',
        "citadelle_repository_damaged 3",
        "citadelle_verify_last_timestamp_seconds 60",
        'citadelle_copy_last_timestamp_seconds{copie="sftp"} 50',
        'citadelle_repository_lost_files{copie="sftp"} 3',
        'citadelle_copy_last_timestamp_seconds{copie="s3"} 70',
        'citadelle_repository_lost_files{copie="s3"} 0',
        "citadelle_copy_lock_days 0.0",
    ]


@pytest.fixture
def result_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the file where the drill container writes its result."""
    monkeypatch.setattr(keeper, "DRILL_RESULT", tmp_path / "drill.json")
    monkeypatch.setattr(keeper, "DRILL", tmp_path / "kept.json")
    return tmp_path / "drill.json"


def test_last_restoration_is_kept(result_file: Path) -> None:
    """The result does not replace that of a more recent drill."""
    found = {"date": 20.0, "seconds": 3.0, "problems": ["page abîmée"]}
    result_file.write_text(json.dumps(found))
    keeper.collect_drill_result()
    assert json.loads(keeper.DRILL.read_text()) == found

    keeper.drilled(30, 4, [])
    keeper.collect_drill_result()
    assert json.loads(keeper.DRILL.read_text())["date"] == 30


@pytest.mark.parametrize("kept", ["", '{"date": 1e11}'], ids=["emptied", "future"])
def test_unusable_record_hides_no_later_drill(result_file: Path, kept: str) -> None:
    keeper.DRILL.write_text(kept)
    result_file.write_text(json.dumps({"date": 20.0, "seconds": 3.0, "problems": []}))
    keeper.collect_drill_result()

    assert json.loads(keeper.DRILL.read_text())["date"] == 20


def test_lie_about_a_restoration_is_not_kept(result_file: Path) -> None:
    """A compromised drill container must not silence warnings for ever, or stop the backups."""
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
        result_file.write_text(lie)
        keeper.collect_drill_result()
    result_file.unlink()
    os.mkfifo(result_file)
    keeper.collect_drill_result()
    result_file.unlink()
    other = result_file.with_name("other")
    other.write_text('{"date": 1, "seconds": 0, "problems": []}')
    result_file.symlink_to(other)
    keeper.collect_drill_result()

    assert not keeper.DRILL.exists()

"""Test the files of the record; tests/databases/test_trail_answer.py checks what they say."""

import json
import time
from datetime import UTC, datetime
from unittest.mock import Mock

import psycopg
import pytest
from monitor import trail_record

from citadelle.shared.log_paths import TRAIL_RECORD

FULL = ["full", "", "postgresql"]


@pytest.fixture
def check(tmp_path, monkeypatch):
    """Return a function that starts a monitor on a day, and returns the lines of its last file."""
    monkeypatch.setattr(trail_record, "LOGS_FILLED", tmp_path / "filled")
    monkeypatch.setattr(trail_record, "SPOOL", tmp_path)

    def run(month, day, full_disks=()):
        now = datetime(2026, month, day, tzinfo=UTC).timestamp()
        monkeypatch.setattr(trail_record, "time", Mock(time=lambda: now, monotonic=time.monotonic))
        connect = Mock(side_effect=psycopg.OperationalError)
        trail_record.TrailRecord(connect, tmp_path).turn(["pg1"], full_disks)
        return [*map(json.loads, _files(tmp_path)[-1].read_text().splitlines())]

    return run


def _files(directory):
    return sorted((directory / TRAIL_RECORD).glob("*.json"))


def test_only_a_change_adds_a_line_and_it_names_the_previous_check(check):
    check(1, 1)
    assert len(check(1, 2)) == 1

    _, change = check(1, 4, ["logs"])

    assert (change["added"], change["time"] - change["previous"]) == ([FULL], 2 * 86400)


def test_disk_that_was_full_between_two_checks_is_recorded(check, tmp_path):
    check(1, 1)
    (tmp_path / "filled").touch()

    assert check(1, 2)[-1]["added"] == [FULL]


def test_line_cut_by_a_full_disk_is_followed_by_a_file_with_all_the_facts(check, tmp_path):
    (first,) = check(1, 1)
    with _files(tmp_path)[-1].open("a") as file:
        file.write('{"previous": 1')

    (again,) = check(1, 2)

    assert again["added"] == first["added"]


def test_month_is_kept_as_long_as_one_of_its_logs(check, tmp_path):
    (tmp_path / "2026-02-20T000000.json").touch()
    for month in (1, 2, 3, 4):
        check(month, 1)

    assert [file.name[:7] for file in _files(tmp_path)] == ["2026-02", "2026-03", "2026-04"]

"""Test which backups remain after attempts that fail, or that read damaged pages."""

import shutil
from unittest.mock import Mock

import pytest
from backup.repository import integrity, retention, take

OLD = "old"
FAILS, FLAWED, SOUND, DEPENDENT, INCOMPLETE = "fails", "flawed", "sound", "dependent", "incomplete"


@pytest.fixture
def remaining(tmp_path, monkeypatch):
    """Return a function that takes a backup whose attempts end as told, and lists the folders.

    A backup's label is the number of its attempt. The retention would delete the one named OLD.
    A disk that is ``full`` has no room for a backup until then.
    """
    backups, rows = tmp_path / "backups", []
    (backups / OLD).mkdir(parents=True)
    monkeypatch.setattr(take, "RETRY_SECONDS", 0)
    monkeypatch.setattr(take, "PAGES", tmp_path / "pages.json")
    monkeypatch.setattr(take, "hosts", lambda: ["pg1", "pg2", "pg3"])
    monkeypatch.setattr(take, "state", lambda: {"backups": rows})
    monkeypatch.setattr(integrity, "check", Mock())
    monkeypatch.setattr(integrity, "missing", lambda _: None)
    monkeypatch.setattr(
        retention, "expire", lambda: shutil.rmtree(backups / OLD, ignore_errors=True)
    )
    monkeypatch.setattr(retention, "forget", lambda label: shutil.rmtree(backups / label))

    def run(outcomes, *, full=False):
        attempts = enumerate(outcomes, 1)
        monkeypatch.setattr(retention, "full", lambda: full and (backups / OLD).exists())

        def attempt(*_):
            number, outcome = next(attempts)
            if retention.full():
                raise take.AttemptError("No space left on device")
            if outcome == FAILS:
                raise take.AttemptError("le nœud ne répond pas")
            needs = [rows[-1]["label"]] if outcome == DEPENDENT else []
            row = {"label": str(number), "error": outcome == FLAWED, "needs": needs}
            rows.append(row | {"damage": "bundle/1 manque" if outcome == INCOMPLETE else ""})
            (backups / str(number)).mkdir()
            page = f"invalid page checksum found in file pg{number}:/data/pgdata/base/1/2"
            return page if outcome == FLAWED else ""

        monkeypatch.setattr(take, "attempt", attempt)
        reason = ""
        try:
            take.backup("full", print)
        except OSError as error:
            reason = str(error)
        return {path.name for path in backups.iterdir()}, reason

    return run


@pytest.mark.parametrize(
    ("outcomes", "left", "reason"),
    [
        ([FAILS, FAILS, FAILS], {OLD}, "le nœud ne répond pas"),
        ([FLAWED, FAILS, FAILS], {OLD, "1"}, "le nœud ne répond pas"),
        ([FLAWED, INCOMPLETE], {OLD, "1", "2"}, "2 : bundle/1 manque"),
    ],
)
def test_backup_that_fails_deletes_no_earlier_one(remaining, outcomes, left, reason):
    assert remaining(outcomes) == (left, reason)


@pytest.mark.parametrize(
    ("outcomes", "left"),
    [
        ([FLAWED, FAILS, SOUND], {"3"}),
        ([FLAWED, DEPENDENT], {"1", "2"}),
        ([FLAWED, FLAWED, FLAWED], {"3"}),
    ],
)
def test_backup_with_damaged_pages_goes_only_once_another_replaces_it(remaining, outcomes, left):
    assert remaining(outcomes) == (left, "")


def test_full_disk_is_freed_of_its_expired_backup_before_the_first_attempt(remaining):
    """Otherwise no backup could succeed, and so none would ever expire."""
    assert remaining([SOUND, SOUND, SOUND], full=True) == ({"1"}, "")

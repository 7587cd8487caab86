"""Test what the retention deletes and keeps on a full disk, or after an interruption."""

import json
import shutil
import time
from datetime import UTC, datetime
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from backup import jobs
from backup.archives import owed, storage
from backup.repository import clocks, expiry, file_list, retention, stanzas, wal_index

DAY, KEEP_DAYS = 86400, 7
SECOND, THIRD = "main-20260101-000000", "main-20270101-000000"


def write(name):
    """Write a file of the repository, and return its name."""
    (stanzas.ROOT / name).parent.mkdir(parents=True, exist_ok=True)
    (stanzas.ROOT / name).write_text(name)
    return name


def files():
    """Return the names of the repository's files."""
    paths = (path for path in stanzas.ROOT.rglob("*") if path.is_file())
    return {str(path.relative_to(stanzas.ROOT)) for path in paths}


def add_segment(number, stanza="main", version="17-1"):
    """Archive a segment, and return its name."""
    segment = wal_index.name(1, number)
    return write(f"archive/{stanza}/{version}/{segment[:16]}/{segment}-abc.zst")


def add_stanza(name):
    """Write a stanza with one segment, and return its files."""
    info = (f"{part}/{name}/{part}.info" for part in ("archive", "backup"))
    return {add_segment(1, name), *(write(one + end) for one in info for end in ("", ".copy"))}


class Repository:
    """The files of a repository, and the state in which pgBackRest lists them."""

    def __init__(self):
        self.state = {"backups": [], "stanza": "main", "stanzas": {"main": 0}, "locked": {}}

    def add_backup(self, days_ago, *, after=None, stanza="main", database=1):
        """Add a full backup, or an incremental one after another; return its files."""
        stop = time.time() - days_ago * DAY
        label = f"202701{30 - days_ago:02}-020000"
        label = f"{after.label}_{label}I" if after else f"{label}F"
        row = {"label": label, "stanza": stanza, "type": "incr" if after else "full"}
        row |= {"start": stop, "stop": stop, "taken": stop, "database": database}
        row |= {"damage": "", "error": False, "abandoned": False}
        row |= {"first_wal": wal_index.name(1, 30 - days_ago), "needs": []}
        if after:
            row["needs"] = [after.label]
        self.state["backups"].append(row)
        manifest = write(f"backup/{stanza}/{label}/backup.manifest")
        bundle = write(f"backup/{stanza}/{label}/bundle/1")
        return SimpleNamespace(label=label, row=row, manifest=manifest, files={manifest, bundle})


@pytest.fixture
def repository(tmp_path, monkeypatch):
    """A repository without a backup. Its pgBackRest deletes nothing."""
    found = Repository()
    monkeypatch.setattr(stanzas, "ROOT", tmp_path / "repository")
    monkeypatch.setattr(file_list, "REPOSITORY", stanzas.ROOT)
    monkeypatch.setattr(stanzas, "CONFIGURATION", tmp_path / "pgbackrest.conf")
    stanzas.CONFIGURATION.write_text(f"[global]\nrepo1-retention-full={KEEP_DAYS}\n")
    monkeypatch.setattr(clocks, "ages", lambda _, dates: dict.fromkeys(dates, 99 * DAY))
    monkeypatch.setattr(retention, "state", lambda: found.state)
    monkeypatch.setattr(retention, "run_expire", Mock())
    monkeypatch.setattr(retention, "FULL_BYTES", 0)
    monkeypatch.setattr(storage, "STORE", stanzas.ROOT / "backup/archives")
    monkeypatch.setattr(owed, "SCHEDULE", tmp_path / "schedule.ini")
    found.first_stanza = add_stanza("main")
    write("backup/main/made")
    return found


@pytest.fixture
def full_disk(repository, monkeypatch):
    """Have the disk count as full, whatever is deleted."""
    monkeypatch.setattr(retention, "FULL_BYTES", float("inf"))


@pytest.mark.usefixtures("full_disk")
def test_full_disk_loses_only_its_old_and_its_unfinished_backups(repository):
    """A listed backup that has lost its manifest is not unfinished, and a repair may mend it."""
    old = repository.add_backup(20)
    dependent = repository.add_backup(19, after=old)
    repository.add_backup(10)
    damaged = repository.add_backup(2)
    (stanzas.ROOT / damaged.manifest).unlink()
    unfinished = write("backup/main/20270130-020000F/bundle/1")
    write("backup/main/20270129-020000F/backup.manifest")  # pgBackRest has yet to list this one
    write("backup/main/backup.history/2027/20270110-020000F.manifest.zst")
    write("backup/archives/2027-abc.2027-01.0123abcd/base.dump.age")
    before = files()

    retention.expire()

    assert before - files() == {*old.files, *dependent.files, unfinished}


@pytest.mark.usefixtures("full_disk")
@pytest.mark.parametrize("flaw", ["damage", "error", "abandoned"])
def test_full_disk_keeps_an_old_backup_that_no_sound_one_replaces(repository, flaw):
    repository.add_backup(20)
    repository.add_backup(10).row[flaw] = True
    repository.add_backup(2)
    before = files()

    retention.expire()

    assert files() == before
    retention.run_expire.assert_not_called()


@pytest.mark.usefixtures("full_disk")
def test_interruption_on_a_full_disk_leaves_no_backup_without_its_full_one(repository, monkeypatch):
    old = repository.add_backup(20)
    dependent = repository.add_backup(19, after=old)
    repository.add_backup(10)
    before, rmtree = files(), shutil.rmtree

    def interrupted(path, **options):
        rmtree(path, **options)
        raise KeyboardInterrupt

    monkeypatch.setattr(retention, "shutil", Mock(wraps=shutil, rmtree=interrupted))
    with pytest.raises(KeyboardInterrupt):
        retention.expire()

    assert before - files() == dependent.files


@pytest.mark.usefixtures("full_disk")
def test_full_disk_keeps_the_backup_that_is_being_taken(repository, tmp_path, monkeypatch):
    """Its folder has no manifest yet, so only the job's lock tells it from an interrupted one."""
    monkeypatch.setattr(jobs.tempfile, "tempdir", str(tmp_path))
    repository.add_backup(2)
    unfinished = write("backup/main/20270130-020000F/bundle/1")

    with jobs._lock("incr"):
        jobs.make_room()
    assert unfinished in files()
    jobs.make_room()
    assert unfinished not in files()


@pytest.mark.parametrize(
    ("days_ago", "oldest_kept", "erased"),
    [(15, THIRD, True), (5, "main", False), (None, THIRD, False)],
    ids=["before the oldest kept backup", "after it", "unknown"],
)
def test_stanza_that_no_key_opens_is_erased_only_once_its_wal_is_of_no_use(
    repository, days_ago, oldest_kept, erased
):
    """``days_ago`` is when its last segment arrived. The key may yet be found."""
    locked = add_stanza(SECOND) | {write(f"backup/{SECOND}/20270101-020000F/backup.manifest")}
    add_stanza(THIRD)
    repository.add_backup(20)
    repository.add_backup(10, stanza=oldest_kept)
    arrival = time.time() - days_ago * DAY if days_ago else 0
    repository.state |= {"stanza": THIRD, "stanzas": {"main": 0, THIRD: 0}}
    repository.state["locked"] = {SECOND: arrival}

    retention.expire()

    assert locked & files() == (set() if erased else locked)


def test_stanza_that_no_key_opens_is_not_erased_for_its_date_alone(repository, monkeypatch):
    """Its last segment arrived yesterday, while the repository's clock was a year behind."""
    locked = add_stanza(SECOND)
    add_stanza(THIRD)
    repository.add_backup(20)
    repository.add_backup(10)
    repository.state |= {"stanza": THIRD, "stanzas": {"main": 0, THIRD: 0}}
    repository.state["locked"] = {SECOND: time.time() - 366 * DAY}
    monkeypatch.setattr(
        clocks, "ages", lambda _, dates: dict.fromkeys(dates, 99 * DAY) | {SECOND: DAY}
    )

    retention.expire()

    assert locked <= files()
    retention.run_expire.assert_called_once()


def test_erasure_of_a_stanza_ends_at_the_next_expiry_and_spares_the_state(repository, monkeypatch):
    """The first stanza's folder also holds the files from which the copies take their name."""
    old = repository.add_backup(20)
    history = write("backup/main/backup.history/2027/20270110-020000F.manifest.zst")
    add_stanza(SECOND)
    repository.add_backup(10, stanza=SECOND)
    repository.state |= {"stanza": SECOND, "stanzas": {"main": 0, SECOND: 0}}
    before = files()
    with monkeypatch.context() as patch:
        patch.setattr(retention, "_erase", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            retention.expire()
    assert stanzas.present() == [SECOND]
    repository.state["backups"].remove(old.row)
    del repository.state["stanzas"]["main"]

    retention.expire()

    assert before - files() == {*repository.first_stanza, *old.files, history}


def test_expired_stanza_that_was_put_back_is_not_erased_by_its_former_marker(repository):
    write("backup/main/expired")
    repository.add_backup(2)
    before = files()

    retention.expire()

    assert files() == before


@pytest.mark.parametrize(
    ("upgraded_days_ago", "expired"),
    [(10, {"17-1": [19, 20], "18-2": [19]}), (2, {"17-1": [19], "18-2": [19, 20]})],
)
def test_wal_of_the_former_major_version_expires_with_its_last_backup(
    repository, upgraded_days_ago, expired
):
    """The copies remove what the record covers. The oldest kept backup starts at segment 20."""
    for days_ago in (20, 10, 2):
        repository.add_backup(days_ago, database=2 if days_ago <= upgraded_days_ago else 1)

    retention.expire()

    record = expiry.read()
    for version, numbers in expired.items():
        assert [n for n in (19, 20) if record.covers(add_segment(n, version=version))] == numbers


def test_forgotten_backup_leaves_the_copies_with_its_dependents_and_no_other(repository):
    repository.add_backup(4)
    flawed = repository.add_backup(3)
    dependent = repository.add_backup(2, after=flawed)
    repository.add_backup(1)

    retention.forget(flawed.label)

    assert set(filter(expiry.read().covers, files())) == flawed.files | dependent.files


def declare_archives(databases):
    """Write schedule.ini."""
    section = f"[archives]\ndatabases = {json.dumps(databases)}\n" if databases else ""
    owed.SCHEDULE.write_text(f"[schedule]\nzone = Europe/Paris\n{section}")


def add_archive(month):
    """Store a sound archive of dpi."""
    files = {"size": 1, "sha256": "0" * 64}
    manifest = files | {"roles": files, "database": "dpi", "instant": f"{month}-01T00:00:00+00:00"}
    manifest |= dict.fromkeys(("postgresql", "pg_dump", "citadelle"), "1")
    folder = storage.STORE / f"{storage.key('dpi')}.{month}.00000000"
    folder.mkdir()
    (folder / storage.MANIFEST).write_text(json.dumps(manifest))
    for name in storage.files(manifest):
        (folder / name).write_text("x")


def record_rule(since):
    """Record that dpi has kept twelve monthly archives since a day."""
    start = int(datetime.fromisoformat(since).replace(tzinfo=UTC).timestamp())
    rule = {"monthly": 12, "yearly": 0, "since": start, "changed": start}
    (storage.STORE / storage.RULES).mkdir(parents=True, exist_ok=True)
    (storage.STORE / storage.RULES / "1.json").write_text(json.dumps({"dpi": rule}))


@pytest.fixture
def owing(repository, monkeypatch):
    """On 20 March, dpi has only its archive of February; the backups are given by their day."""
    now = datetime(2027, 3, 20, 12, tzinfo=UTC).timestamp()

    def true_ages(_path, dates):
        return {name: now - date for name, date in dates.items()}

    monkeypatch.setattr(time, "time", lambda: now)
    monkeypatch.setattr(clocks, "ages", true_ages)
    declare_archives({"dpi": [12, 0]})
    record_rule("2027-02-10")
    add_archive("2027-02")
    days = {"02-19": 29, "02-26": 22, "03-05": 15, "03-12": 8, "03-19": 1}
    return {day: repository.add_backup(days_ago) for day, days_ago in days.items()}


def oldest_kept(backups):
    """Expire, and return the day of the oldest backup that the retention keeps."""
    retention.expire()
    return next(day for day, backup in backups.items() if backup.label >= expiry.read().label)


def test_backup_that_leads_to_an_owed_archive_stays_until_it_is_made(owing):
    assert oldest_kept(owing) == "02-26"
    retention.run_expire.assert_called_once_with("main", 4)

    add_archive("2027-03")
    assert oldest_kept(owing) == "03-12"


@pytest.mark.usefixtures("full_disk")
def test_full_disk_keeps_the_backups_of_an_owed_archive(owing):
    before = files()
    retention.expire()

    assert before - files() == owing["02-19"].files


def test_damaged_archive_is_owed_again(owing):
    add_archive("2027-03")
    next(storage.STORE.glob(f"*.2027-03.*/{storage.DUMP}")).unlink()

    assert oldest_kept(owing) == "02-26"


def test_owed_archive_keeps_the_backup_before_a_damaged_one(owing):
    owing["02-26"].row["damage"] = "bundle/1 manque"

    assert oldest_kept(owing) == "02-19"


def test_owed_archive_keeps_the_first_backup_of_its_month_when_none_precedes(repository, owing):
    del repository.state["backups"][:2]
    retention.expire()

    retention.run_expire.assert_not_called()


def test_archive_that_no_backup_leads_to_holds_none(owing):
    """Those of December and January are lost."""
    record_rule("2026-12-10")
    add_archive("2027-03")

    assert oldest_kept(owing) == "03-12"


def test_withdrawn_rule_frees_the_backups_before_it_is_recorded(owing):
    """A full disk would not let the keeper record it."""
    declare_archives({})

    assert oldest_kept(owing) == "03-12"


def test_clock_that_jumps_past_the_rule_frees_no_backup_of_an_owed_archive(owing, monkeypatch):
    monkeypatch.setattr(time, "time", lambda: datetime(2037, 1, 5, tzinfo=UTC).timestamp())

    assert oldest_kept(owing) == "02-26"

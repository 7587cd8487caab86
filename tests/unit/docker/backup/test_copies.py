"""Test the decisions of the off-site copies; tests/backup/test_offsite.py has the real servers."""

import errno
import json
import math
import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from backup.archives import storage
from backup.copies import object_lock, repair, rules, target
from backup.copies.archive_pass import DumpCopier
from backup.copies.object_lock import Lock
from backup.copies.rclone import File
from backup.copies.status import BACKUPS, DUMPS, LOCKS, WAL, Status
from backup.repository import copy_reports, expiry, stanzas, state_files
from invoke import Exit

from citadelle.backup import fetch, mirror, repository
from citadelle.commands import backups as commands
from tests.unit.factory import CLUSTER

LABEL = "20270103-020000F"
BUNDLE, MANIFEST = (f"backup/main/{LABEL}/{name}" for name in ("bundle/1", "backup.manifest"))
HOUR, DAY = 3600, 86400


def segment(timeline, number, version="17-1"):
    """Return the path of a segment."""
    name = f"{timeline:08X}{number:016X}"
    return f"archive/main/{version}/{name[:16]}/{name}-abc.zst"


@pytest.fixture(autouse=True)
def _repository(tmp_path, monkeypatch):
    monkeypatch.setattr(stanzas, "ROOT", tmp_path)
    for module in (rules, repair):
        monkeypatch.setattr(module, "CHECKED", tmp_path / "checked")
        monkeypatch.setattr(module, "VERIFIED", tmp_path / "verified")


def write(name, **fields):
    """Write a file of the repository."""
    (stanzas.ROOT / name).parent.mkdir(parents=True, exist_ok=True)
    (stanzas.ROOT / name).write_text(json.dumps(fields))


@pytest.mark.parametrize(
    ("name", "lost"),
    [
        (segment(2, 4), False),
        (segment(1, 9), False),
        (segment(2, 6, "16-0"), False),
        (segment(2, 6), True),
        (segment(3, 1), True),
        ("archive/main/17-1/00000001.history", False),
        ("archive/main/17-1/00000002.history", True),
        ("archive/main/17-1/00000007-00000001-00000001.leader", False),
        ("archive/main/17-1/00000001-00000002-00000002.leader", True),
        (segment(1, 1).replace("main", "main-20270201-000000"), True),
        (segment(1, 1, "18-2"), True),
        ("backup/main/backup.history/2026/20260103-020000F.manifest.zst", False),
        (BUNDLE.replace("0103", "0104"), False),
        (BUNDLE.replace(LABEL, f"{LABEL}_20270105-020000D"), True),
        (BUNDLE, True),
        (BUNDLE.replace("2027", "2026"), False),
    ],
)
def test_absent_file_is_lost_unless_the_retention_explains_it(name, lost):
    first_segments = {"0": expiry.AFTER_ALL_WAL, "1": f"{2:08X}{5:016X}"}
    write(MANIFEST)
    expiry.write(expiry.Record("main", LABEL, first_segments, ["20270104-020000F"]))

    found = rules.absent({segment(2, 5), segment(2, 7)}, [name])

    assert (name in found.lost, name in found.expired) == (lost, not lost)


def test_file_that_a_listing_missed_is_not_removed():
    write(segment(1, 1))

    assert rules.absent([], [segment(1, 1)]) == (set(), set())


def test_without_a_record_nothing_has_expired():
    names = {segment(1, 1), BUNDLE, MANIFEST}

    assert rules.absent([], [*names, "archive/main/17-1/notes.txt"]) == (set(), names)


def test_verification_counts_only_for_what_it_read_after_the_difference_was_seen():
    write("verified", sound={"main": 100})
    unread = [f"{MANIFEST}.copy", "archive/main/17-1/00000002.history"]
    unread.append(BUNDLE.replace("main", "main-20270101-000000"))
    suspects = dict.fromkeys([BUNDLE, segment(1, 1), *unread], 99) | {segment(1, 2): 101}
    assert rules.verified(suspects) == {BUNDLE, segment(1, 1)}
    write("checked", backups={LABEL: "tronqué"})
    assert rules.verified(suspects) == {segment(1, 1)}


def test_verification_dated_in_the_future_replaces_no_copy():
    write("verified", sound={"main": 1e11})

    assert rules.verified({BUNDLE: 99}) == set()


@pytest.mark.parametrize("damaged", [True, False])
def test_history_file_is_repaired_if_damaged_and_else_replaces_its_copy(damaged):
    name = "archive/main/17-1/00000002.history"
    write("verified", sound={"main": 100})
    write("checked", histories=[name] if damaged else [])
    wanted = repair.wanted_files({name: File(32, 0)}, {name: File(64, 0)})

    assert (name in wanted, name in rules.verified({name: 99})) == (damaged, not damaged)


@pytest.mark.parametrize("content", [b"", bytes(32), b"Salted__" + bytes(9)])
def test_info_files_with_the_same_damage_are_not_sound(content):
    assert not rules.is_sound_info("a.info", {"a.info": content, "a.info.copy": content})


@pytest.mark.parametrize(
    ("size", "wanted"), [(9, {BUNDLE}), (10, {BUNDLE, MANIFEST}), (11, {MANIFEST})]
)
def test_repair_needs_recorded_damage_and_takes_no_truncated_file(size, wanted):
    copied = dict.fromkeys([BUNDLE, MANIFEST], File(10, 0))
    local = copied | {BUNDLE: File(size, 0)}
    assert repair.wanted_files(local, copied) == set()
    write("verified", backups={LABEL: "invalid"})
    assert repair.wanted_files(local, copied) == wanted


def test_repair_follows_no_link(tmp_path, monkeypatch):
    monkeypatch.setattr(repair, "REPOSITORY", tmp_path)
    (tmp_path / "archive").symlink_to(tmp_path / "backup")

    with pytest.raises(OSError, match="lien symbolique"):
        repair._install(segment(1, 1))


@pytest.mark.parametrize(
    ("gib", "files", "parts"), [(0, 4, 4), (400, 1, 4), (650, 1, 2), (5000, 1, 1)]
)
def test_larger_files_are_sent_in_fewer_parts_at_once(gib, files, parts):
    options = target.memory_options(gib * 2**30)

    assert options[:2] == [f"--transfers={files}", f"--s3-upload-concurrency={parts}"]


@pytest.mark.parametrize(
    ("mode", "days", "default", "renewed"),
    [
        ("COMPLIANCE", 16, "COMPLIANCE", False),
        ("COMPLIANCE", 14, "COMPLIANCE", True),
        ("GOVERNANCE", 59, "COMPLIANCE", True),
        ("COMPLIANCE", 59, "GOVERNANCE", False),
        ("", 0, "GOVERNANCE", True),
    ],
)
def test_lock_is_renewed_in_its_last_quarter_or_when_weaker(mode, days, default, renewed):
    """The lock was read 100 days ago, and has ``days`` left."""
    lock = Lock(mode, (100 + days) * DAY, 0)

    assert object_lock.needs_renewal(lock, Lock(default, 160 * DAY, 100 * DAY)) == renewed


def test_failed_batch_does_not_keep_the_next_one_from_its_locks(monkeypatch):
    locks = dict.fromkeys(("copie:f/a", "copie:f/b"), Lock("", 0, 0))

    def extend(due, default):
        if "copie:f/a" in due:
            raise OSError("timeout")
        locks.update(dict.fromkeys(due, default))
        return dict.fromkeys(due, 200)

    monkeypatch.setattr(object_lock, "BATCH", 1)
    monkeypatch.setattr(object_lock, "_default_lock", lambda _: Lock("COMPLIANCE", 60 * DAY, 0))
    monkeypatch.setattr(object_lock, "_extend", extend)
    monkeypatch.setattr(object_lock, "read", lambda paths: {path: locks[path] for path in paths})
    monkeypatch.setattr(object_lock.rclone, "listing", lambda *_: dict.fromkeys("ab", File(1, 0)))
    monkeypatch.setattr(object_lock.former, "archives", lambda _: {})

    with pytest.raises(OSError, match="timeout"):
        object_lock.LockKeeper(started()).renew(target.Target("s3", "copie:f", LOCKS))

    assert [lock.mode for lock in locks.values()] == ["", "COMPLIANCE"]


def started():
    """Return the status of a container that has just started."""
    return Status(stanzas.ROOT / "s3.json", [WAL, BACKUPS, DUMPS, LOCKS])


def reported():
    """Return the status as the repository reads it."""
    return copy_reports.copy_status(state_files.stored(stanzas.ROOT / "s3.json"))


@pytest.mark.parametrize(
    ("age", "error", "late"),
    [(5 * HOUR, "", 0), (5 * HOUR, "plein", 5 * HOUR), (3 * DAY, "", 3 * DAY)],
)
def test_copy_has_the_date_of_its_wal_unless_a_worker_fails_or_never_ends(age, error, late):
    """The first status is that of release 1.3.0, and the container restarts in between."""
    now = time.time()
    write("s3.json", date=now - HOUR, lock="COMPLIANCE", days=60)
    started().update(DUMPS, date=now - age, error=error)
    started().update(WAL, date=now, error="")

    found = reported()
    assert (found["date"], found["complete"]) == (now - late, now - age)
    assert (found["error"], found["days"]) == (error, 60)


def test_wal_alone_is_not_yet_a_copy():
    status, now = started(), time.time()
    status.update(WAL, date=now)
    status.record_lock("COMPLIANCE", 60)
    assert reported()["date"] == 0
    status.update(BACKUPS, date=now)
    assert reported()["date"] == now


@pytest.mark.parametrize(
    ("arrived", "kept", "until"),
    [
        (["before"], ["before", "after"], 1000),
        (["before", "after"], ["before", "after", "later"], math.inf),
        (["before"], ["before"], math.inf),
        ([], ["before", "after"], math.inf),
    ],
)
def test_wal_after_a_gap_counts_once_the_next_backup_has_arrived(arrived, kept, until):
    """A gap with no later backup is the repository's own warning, and the copy may not have it."""
    last_segments = {"before": 5, "after": 21, "later": 30}
    backups = [{"label": label, "last": last_segments[label]} for label in kept]
    gap = {"last": 9, "next": 20, "since": 1000, "until": 2000}
    started().update(BACKUPS, arrived=arrived)

    told = state_files.stored(stanzas.ROOT / "s3.json")
    assert copy_reports.replayable_until(told, backups, [gap]) == until


def test_archive_that_could_not_be_read_is_tried_again(monkeypatch):
    """A read error says nothing of the archive's contents, and changes no file."""
    write("dumps/one/dump", rows=1)
    archive = SimpleNamespace(folder=stanzas.ROOT / "dumps/one", manifest={})
    expected = {"dump": storage.checksum_of(archive.folder / "dump")}
    monkeypatch.setattr(storage, "files", lambda _: expected)
    copier = DumpCopier(started())

    with monkeypatch.context() as failing:
        failing.setattr(storage, "checksum", Mock(side_effect=OSError(errno.EIO, "")))
        with pytest.raises(OSError, match="dump ne se lit pas"):
            copier._is_sound(archive)

    assert copier._is_sound(archive)


def test_suspect_that_changes_needs_a_new_verification():
    write(BUNDLE)
    started().update(BACKUPS, suspects={BUNDLE: 1})
    first = started().record_suspects(BACKUPS, [BUNDLE])

    assert first[BUNDLE] > 1
    assert started().record_suspects(BACKUPS, [BUNDLE]) == first


@pytest.mark.parametrize("names", [7, None, [7], ["../x", "/x", "a\x1b"], {"a": "b"}, {"a": []}])
def test_malformed_status_names_nothing(names):
    fields = dict.fromkeys(["lost", "suspects", "damaged_info", "lost_archives"], names)
    write("s3.json", workers={WAL: fields})

    assert not any(reported().values())


def test_each_difference_is_told_with_its_command():
    write(BUNDLE)
    status, now = started(), time.time()
    status.record_suspects(BACKUPS, [BUNDLE])
    status.update(BACKUPS, lost=[segment(1, 2)], damaged_info={"backup/main/backup.info": now})
    copies = {"sftp": reported() | {"date": now}}
    found = repository.Repository((), (), None, copies=copies, damaged_wal=("0",))
    topology = CLUSTER.with_settings(backup_copy_address="192.0.2.30").topology

    lost, suspect, info, damaged = mirror.warnings(topology, found)

    assert segment(1, 2) in lost
    assert f"{BUNDLE} : « invoke backup.verify »" in suspect
    assert all("backup.fetch --repair --from sftp" in line for line in (lost, info, damaged))


def test_repair_fails_while_an_info_file_is_still_damaged(monkeypatch):
    started().update(BACKUPS, damaged_info={"backup/main/backup.info": time.time()})
    found = repository.Repository((), (), None, copies={"sftp": reported()})
    monkeypatch.setattr(fetch, "repair", lambda *_, **__: found)

    with pytest.raises(Exit) as ended:
        commands._repair(CLUSTER.with_settings(backup_copy_address="192.0.2.30"), "", "")

    assert ended.value.code == 1

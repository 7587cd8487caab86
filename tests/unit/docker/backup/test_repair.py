"""Test what a repair leaves when it is interrupted, fails, or meets the retention.

A folder stands for the copy; tests/backup/test_offsite.py has rclone and the real servers.
"""

import contextlib
import errno
import shutil
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from backup.archives import storage
from backup.copies import former, rclone, repair
from backup.repository import expiry, stanzas

FIRST, SECOND = "20270103-020000F", "20270110-020000F"
BUNDLE, MANIFEST = (f"backup/main/{FIRST}/{name}" for name in ("bundle/1", "backup.manifest"))
SEGMENT = "archive/main/17-1/0000000100000000/000000010000000000000001-abc.zst"
FILES = {name: f"the whole of {name}" for name in (BUNDLE, MANIFEST, SEGMENT)}


def write(folder, files):
    """Write files below a folder."""
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def contents(folder):
    """Return the text of each file below a folder, except the lock and the retention's record."""
    paths = (path for path in Path(folder).rglob("*") if path.is_file())
    data = (path for path in paths if path.name not in ("write.lock", "retention.json"))
    return {str(path.relative_to(folder)): path.read_text() for path in data}


@pytest.fixture
def site(tmp_path, monkeypatch):
    """A repository with one backup and one segment, and its copy."""
    root, copy = tmp_path / "repository", tmp_path / "copy"
    for folder in (root, copy):
        write(folder, FILES)
    (tmp_path / "made").touch()
    monkeypatch.setattr(stanzas, "ROOT", root)
    monkeypatch.setattr(storage, "STORE", root / "backup/archives")
    monkeypatch.setattr(repair, "REPOSITORY", root)
    monkeypatch.setattr(repair, "STAGING", root / "backup/repair.tmp")
    monkeypatch.setattr(repair, "WAL_BYTES", 0)
    for name in ("MADE", "CHECKED", "VERIFIED"):
        monkeypatch.setattr(repair, name, tmp_path / name.lower())
    monkeypatch.setattr(repair, "own_folder", lambda: str(copy))
    monkeypatch.setattr(repair, "copied_info", lambda _: {})
    monkeypatch.setattr(former, "archives", lambda _: {})

    def listing(place, *_filters):
        return {name: rclone.File(len(text), 0) for name, text in contents(place).items()}

    def download(_place, folder, names):
        write(folder, {name: FILES[name] for name in names})

    monkeypatch.setattr(rclone, "listing", listing)
    monkeypatch.setattr(rclone, "selection", contextlib.nullcontext)
    monkeypatch.setattr(rclone, "download", download)
    return SimpleNamespace(root=root, download=download)


def report_damage(site):
    """Damage the bundle without changing its size, and record that a check has found it."""
    write(site.root, {BUNDLE: FILES[BUNDLE].upper()})
    repair.CHECKED.write_text(f'{{"backups": {{"{FIRST}": "invalid"}}}}')


def test_download_that_fails_replaces_nothing_and_leaves_nothing(site, monkeypatch):
    report_damage(site)
    before = contents(site.root)

    def cut(_place, folder, names):
        write(folder, dict.fromkeys(names, "the who"))
        raise OSError("connection lost")

    monkeypatch.setattr(rclone, "download", cut)
    with pytest.raises(OSError, match="connection lost"):
        repair.repair("sftp", None)

    assert contents(site.root) == before


def test_file_stays_until_its_replacement_is_whole(site, monkeypatch):
    """The WAL has a volume of its own, so a move is a copy, which may fill that disk."""
    report_damage(site)
    before = contents(site.root)

    def fills_the_disk(_source, target):
        target.write_text("the who")
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(repair, "shutil", Mock(wraps=shutil, move=fills_the_disk))
    with pytest.raises(OSError, match="No space left"):
        repair.repair("sftp", None)

    assert contents(site.root) == before


def test_downloads_of_a_killed_repair_are_deleted_and_not_installed(site):
    report_damage(site)
    write(repair.STAGING, {BUNDLE: "the who", SEGMENT: "the who"})

    assert repair.repair("sftp", None)["files"] == 1
    assert contents(site.root) == FILES


def test_interrupted_repair_leaves_no_manifest_without_its_files(site, monkeypatch):
    """With its manifest, the folder would count as a backup, for which earlier ones expire."""
    shutil.rmtree(site.root / "backup/main" / FIRST)
    write(repair.STAGING, FILES)
    monkeypatch.setattr(storage, "sync", Mock(side_effect=[None, KeyboardInterrupt]))

    with pytest.raises(KeyboardInterrupt):
        repair._install_changed([MANIFEST, BUNDLE])

    assert contents(site.root / "backup/main" / FIRST) == {"bundle/1": FILES[BUNDLE]}


def test_backup_that_expires_during_its_download_is_not_put_back(site, monkeypatch):
    for name in (BUNDLE, SEGMENT):
        (site.root / name).unlink()

    def expires_meanwhile(*arguments):
        site.download(*arguments)
        expiry.write(expiry.Record("main", SECOND))
        shutil.rmtree(site.root / "backup/main" / FIRST)

    monkeypatch.setattr(rclone, "download", expires_meanwhile)
    repair.repair("sftp", None)

    assert contents(site.root) == {SEGMENT: FILES[SEGMENT]}

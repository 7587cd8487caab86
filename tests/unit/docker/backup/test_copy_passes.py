"""Test the passes over pgBackRest's files, on a copy that is empty or was interrupted."""

import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from backup.copies import rclone, stanza_passes
from backup.copies.rules import info_files
from backup.copies.status import BACKUPS, WAL, Status
from backup.repository import contents, file_list, stanzas

MANIFEST = "backup/main/20270103-020000F/backup.manifest"
CONTENT = b"Salted__" + bytes(8)
INFO = {name + end: CONTENT for name in info_files("main") for end in ("", ".copy")}


@pytest.fixture
def site(tmp_path, monkeypatch):
    """A repository with one backup; its copy has the ``files`` and the ``info`` files."""
    for name in (*INFO, MANIFEST):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(CONTENT)
    status = Status(tmp_path / "sftp.json", [WAL, BACKUPS])
    copier = stanza_passes.StanzaCopier(status, keep_days=28)
    found = SimpleNamespace(files=[], info=dict(INFO), status=status, copier=copier)

    def listing(place, *_filters):
        names = [MANIFEST] if place == tmp_path else found.files
        return dict.fromkeys(names, rclone.File(len(CONTENT), 0))

    monkeypatch.setattr(stanzas, "ROOT", tmp_path)
    for module in (stanza_passes, file_list):
        monkeypatch.setattr(module, "REPOSITORY", tmp_path)
    monkeypatch.setattr(rclone, "listing", listing)
    monkeypatch.setattr(stanza_passes, "copied_info", lambda _: found.info)
    return found


@pytest.mark.parametrize("files", [[], [MANIFEST]])
def test_copy_has_a_date_during_an_upload_only_if_it_has_a_backup(site, tmp_path, files):
    site.files, now, dates = files, time.time(), set()
    for worker in (WAL, BACKUPS):
        site.status.update(worker, date=now)

    def upload(*_):
        dates.add(contents.stored(tmp_path / "sftp.json")["date"])

    site.copier.copy_backups(Mock(worker=BACKUPS, add=upload))

    assert dates == {now if files else 0}


@pytest.mark.parametrize("absent", [True, False])
def test_wal_pass_sends_a_missing_backup_info_but_not_a_changed_one(site, absent):
    name, target = "backup/main/backup.info", Mock(worker=WAL)
    if absent:
        del site.info[name]
    else:
        site.info[name] = b"an earlier list"

    site.copier.copy_wal(target)

    assert target.overwrite.call_args.args[1] == ([name] if absent else [])

"""Test when the creation of a stanza deletes info files, which hold the keys of its data."""

from unittest.mock import Mock

import pytest
from backup import new_stanza
from backup.repository import stanzas

SECOND = "main-20270101-000000"
ARCHIVE_INFO, ARCHIVE_COPY = "archive/{}/archive.info", "archive/{}/archive.info.copy"
BACKUP_INFO, BACKUP_COPY = "backup/{}/backup.info", "backup/{}/backup.info.copy"
SEGMENT = "archive/{}/17-1/0000000100000000/000000010000000000000001-abc.zst"
MANIFEST = "backup/{}/20270103-020000F/backup.manifest"


@pytest.fixture(autouse=True)
def _repository(tmp_path, monkeypatch):
    for part in ("archive", "backup"):
        (tmp_path / part).mkdir()
    monkeypatch.setattr(stanzas, "ROOT", tmp_path)
    monkeypatch.setattr(stanzas, "current", lambda: SECOND)
    monkeypatch.setattr(new_stanza, "_run", Mock())
    monkeypatch.setattr(new_stanza, "inherit", Mock())


def write(stanza, patterns):
    """Write these files of a stanza, and return their paths."""
    paths = {stanzas.ROOT / pattern.format(stanza) for pattern in patterns}
    for path in paths:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    return paths


def files():
    """Return the paths of the repository's files."""
    return {path for path in stanzas.ROOT.glob("*/main*/**/*") if path.is_file()}


@pytest.mark.parametrize(("half", "other"), [("main", SECOND), (SECOND, "main")])
def test_half_of_a_stanza_without_data_is_deleted_and_nothing_else(half, other):
    write(half, [ARCHIVE_INFO, ARCHIVE_COPY, BACKUP_COPY])
    kept = write(other, [ARCHIVE_INFO, BACKUP_INFO]) | write("main", ["backup/{}/made"])

    new_stanza.create(half)

    assert files() == kept


@pytest.mark.parametrize("name", ["main", SECOND])
@pytest.mark.parametrize("reason", [SEGMENT, MANIFEST, BACKUP_INFO], ids=["WAL", "backup", "whole"])
def test_stanza_that_has_data_or_is_whole_keeps_its_keys(name, reason):
    before = write(name, [ARCHIVE_INFO, ARCHIVE_COPY, BACKUP_COPY, reason])

    new_stanza.create(name)

    assert files() == before

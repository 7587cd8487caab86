"""Test copies between disks and the dedicated WAL disk (docker/postgres/disks.py)."""

import itertools
import os
import shutil
from pathlib import Path

import pytest
from postgres import disks


@pytest.fixture
def data(tmp_path):
    """Return a data volume that holds its own WAL."""
    (tmp_path / "data/pgdata/pg_wal/archive_status").mkdir(parents=True)
    (tmp_path / "data/pgdata/pg_wal/segment").write_text("commits")
    return tmp_path / "data"


@pytest.fixture
def wal(tmp_path):
    """Return an empty WAL disk."""
    (tmp_path / "wal").mkdir()
    return tmp_path / "wal"


def copy(source, target):
    """Copy a folder, and verify the copy."""
    disks.mirror(source, target)
    disks.verify(source, target)


def test_an_older_copy_is_brought_up_to_date(data, wal):
    """Extra files are deleted, truncated ones are copied again, and intact ones are kept."""
    for name in ("supprimée", "coupée"):
        (data / name).write_text("entière")
    copy(data, wal)
    whole = (wal / "pgdata/pg_wal/segment").stat().st_ino
    (data / "supprimée").unlink()
    (data / "supprimée").symlink_to("/nulle/part")
    (wal / "coupée").write_text("ent")
    (wal / "en-trop/vide").mkdir(parents=True)
    copy(data, wal)

    assert sorted(path.name for path in wal.iterdir()) == ["coupée", "pgdata", "supprimée"]
    assert (wal / "coupée").read_text() == "entière"
    assert (wal / "supprimée").readlink() == Path("/nulle/part")
    assert (wal / "pgdata/pg_wal/segment").stat().st_ino == whole


def test_one_wrong_byte_is_seen_then_copied_again(data, wal):
    """The damaged file has the right size and modification time."""
    disks.mirror(data, wal)
    damaged = wal / "pgdata/pg_wal/segment"
    before = damaged.stat()
    damaged.write_text("commitS")
    os.utime(damaged, ns=(before.st_atime_ns, before.st_mtime_ns))
    with pytest.raises(OSError, match="segment"):
        copy(data, wal)
    copy(data, wal)

    assert damaged.read_text() == "commits"


def test_data_put_aside_keep_their_wal_until_they_go(data, wal):
    """A restore in place and an upgrade both put data aside."""
    disks.place_wal(data, wal)
    (data / "pgdata").rename(data / "avant")
    (data / "pgdata/pg_wal").mkdir(parents=True)
    disks.place_wal(data, wal)

    assert (data / "avant/pg_wal/segment").read_text() == "commits"
    assert [*(data / "pgdata/pg_wal").iterdir()] == []
    shutil.rmtree(data / "avant")
    disks.place_wal(data, wal)
    assert [*wal.iterdir()] == [(data / "pgdata/pg_wal").readlink()]


@pytest.mark.parametrize("back", [False, True])
@pytest.mark.parametrize("renamings", range(3))
def test_wal_is_whole_wherever_its_move_was_cut(data, wal, monkeypatch, back, renamings):
    """At its next start, PostgreSQL finds the WAL on the dedicated disk."""
    if back:
        disks.place_wal(data, wal)
    left, rename = itertools.count(renamings, -1), Path.rename

    def cut(path, target):
        rename(path, target)
        if not next(left) or (not back and target.name == "pg_wal"):
            raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", cut)
        with pytest.raises(KeyboardInterrupt):
            (disks.unlink_wal if back else disks.link_wal)(data, wal, copy)
    disks.place_wal(data, wal)

    assert [path.name for path in (data / "pgdata").iterdir()] == ["pg_wal"]
    assert (data / "pgdata/pg_wal/segment").read_text() == "commits"
    assert [*wal.iterdir()] == [(data / "pgdata/pg_wal").readlink()]

"""Test copies between disks and the dedicated WAL disk (docker/postgres/disks.py)."""

import errno
import io
import itertools
import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from postgres import disks

from tests.unit.fake_engines import read, write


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


def test_failed_move_leaves_the_wal_among_the_data_and_nothing_on_the_disk(data, wal):
    def fails(source, target):
        disks.mirror(source, target)
        raise OSError(errno.EIO, "Input/output error")

    with pytest.raises(OSError, match="Input/output error"):
        disks.link_wal(data, wal, fails)

    assert [*wal.iterdir()] == []
    assert [path.name for path in (data / "pgdata").iterdir()] == ["pg_wal"]
    assert (data / "pgdata/pg_wal/segment").read_text() == "commits"


def test_wal_of_a_running_server_is_not_moved(data, wal, tmp_path):
    program = shutil.copy(shutil.which("sh"), tmp_path / "postgres.distrib")
    before = (data / "pgdata/pg_wal/segment").stat().st_ino
    with subprocess.Popen([program, "-c", "read line"], stdin=subprocess.PIPE) as server:
        (data / "pgdata/postmaster.pid").write_text(f"{server.pid}\n")
        disks.place_wal(data, wal)

    assert ((data / "pgdata/pg_wal/segment").stat().st_ino, [*wal.iterdir()]) == (before, [])
    disks.place_wal(data, wal)
    assert (data / "pgdata/pg_wal").is_symlink()


def test_data_that_are_put_aside_during_the_search_for_orphans_keep_their_wal(
    data, wal, monkeypatch
):
    disks.place_wal(data, wal)
    is_link = os.path.islink

    def put_aside_first(path):
        if (data / "pgdata").exists():
            (data / "pgdata").rename(data / "avant")
        return is_link(path)

    with monkeypatch.context() as patch:
        patch.setattr(os.path, "islink", put_aside_first)
        disks.place_wal(data, wal)

    assert (data / "avant/pg_wal/segment").read_text() == "commits"


def test_wal_goes_back_to_each_data_directory_and_stays_on_the_disk(data, wal):
    """The link that is removed leads to the disk's folder, which the operator forgets later."""
    disks.place_wal(data, wal)
    (data / "pgdata").rename(data / "avant")
    (data / "pgdata/pg_wal").mkdir(parents=True)
    (data / "pgdata/pg_wal/segment").write_text("restored")
    disks.place_wal(data, wal)

    disks.unlink_wal(data, wal, copy)

    assert sorted(path.read_text() for path in wal.glob("*/segment")) == ["commits", "restored"]
    shutil.rmtree(wal)
    found = {str(path.relative_to(data)): path.read_text() for path in data.glob("*/*/segment")}
    assert found == {"avant/pg_wal/segment": "commits", "pgdata/pg_wal/segment": "restored"}
    assert [path.name for path in data.glob("*/*")] == ["pg_wal", "pg_wal"]


def test_wal_stays_on_its_disk_when_its_copy_back_is_wrong(data, wal):
    disks.place_wal(data, wal)

    def wrong(source, target):
        disks.mirror(source, target)
        (target / "segment").write_text("com")
        disks.verify(source, target)

    with pytest.raises(OSError, match="la copie diffère"):
        disks.unlink_wal(data, wal, wrong)
    disks.place_wal(data, wal)

    assert [path.name for path in (data / "pgdata").iterdir()] == ["pg_wal"]
    assert (data / "pgdata/pg_wal/segment").read_text() == "commits"


@pytest.mark.parametrize(
    ("order", "names", "gone"),
    [
        ("remove", ["base", "base/1", "link", "missing", "table"], {"base/1", "base/2", "table"}),
        ("remove", [], set()),
        ("digest", ["table"], set()),
        ("list", ["table"], set()),
    ],
)
def test_transfer_removes_only_what_it_is_told_to_and_follows_no_link(
    tmp_path, monkeypatch, capsys, order, names, gone
):
    top, elsewhere = tmp_path / "copy", tmp_path / "elsewhere"
    files = dict.fromkeys(("base/1", "base/2", "base2/1", "table", "table.1"), "rows")
    write(top, files)
    write(elsewhere, {"segment": "commits"})
    (top / "link").symlink_to(elsewhere)
    monkeypatch.setattr("sys.stdin", io.StringIO(json.dumps(names)))

    disks.main(order, top, top)

    assert json.loads(capsys.readouterr().out)["error"] == ""
    assert read(top).keys() == files.keys() - gone
    assert (top / "link").is_symlink() is ("link" not in names)
    assert read(elsewhere) == {"segment": "commits"}

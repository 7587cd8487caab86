"""Test which segments a node has after pg_rewind (docker/monitor/rewind.py)."""

from types import SimpleNamespace

import pytest
from backup.repository.wal_index import name
from monitor import repository, rewind

# The replay starts in segment 3, and timeline 2 leaves timeline 1 in segment 5.
EARLIER, FIRST, COMMON, FORK, DIVERGED = (name(1, number) for number in range(2, 7))
SEGMENTS = {EARLIER, FIRST, COMMON, FORK, DIVERGED}


@pytest.fixture(params=["among the data", "on its own disk"])
def node(request, tmp_path, monkeypatch):
    """A former primary, which keeps two segments that the repository lacks."""
    data, kept = tmp_path / "pgdata", tmp_path / "unarchived"
    wal = data / "pg_wal"
    for folder in (data, kept):
        folder.mkdir()
    if request.param == "on its own disk":
        (tmp_path / "disk/wal").mkdir(parents=True)
        wal.symlink_to(tmp_path / "disk/wal")
    (wal / "archive_status").mkdir(parents=True)
    for segment in SEGMENTS:
        (wal / segment).write_text(segment)
    for segment in (COMMON, DIVERGED):
        (kept / f"{segment}-").hardlink_to(wal / segment)
    for module in (rewind, repository):
        monkeypatch.setattr(module, "PGDATA", data)
    monkeypatch.setattr(rewind, "KEPT", kept)
    monkeypatch.setattr(rewind, "control_data", lambda: {"Min recovery ending loc's timeline": "2"})
    links = (wal.resolve().parent if wal.is_symlink() else kept) / "rewind"
    return SimpleNamespace(wal=wal, kept=kept, links=links)


def pg_rewind(node):
    """Delete the node's segments, and write the files that say where its replay starts and goes."""
    for segment in SEGMENTS:
        (node.wal / segment).unlink()
    (node.wal / "00000002.history").write_text("1\t0/5000100\tno recovery target specified\n")
    (node.wal.parent / "backup_label").write_text(f"START WAL LOCATION: 0/3000028 (file {FIRST})\n")


def contents(folder):
    """Return the text of each segment in a folder, by the segment's name."""
    return {path.name[:24]: path.read_text() for path in folder.glob("[0-9A-F]" * 24 + "*")}


def test_only_the_common_segments_come_back_and_the_kept_ones_survive_their_recycling(node):
    with rewind.common_wal_kept():
        pg_rewind(node)

    assert contents(node.wal) == {FIRST: FIRST, COMMON: COMMON}
    (node.wal / COMMON).write_text("recycled")
    assert contents(node.kept) == {COMMON: COMMON, DIVERGED: DIVERGED}
    assert not node.links.exists()


def test_links_that_a_killed_rewind_left_are_not_put_back(node):
    node.links.mkdir()
    (node.links / FIRST).write_text("an earlier life of this node")

    with rewind.common_wal_kept():
        pg_rewind(node)

    assert contents(node.wal) == {FIRST: FIRST, COMMON: COMMON}


def test_segment_that_came_from_the_primary_is_not_replaced(node):
    with rewind.common_wal_kept():
        pg_rewind(node)
        (node.wal / COMMON).write_text("the primary's")

    assert contents(node.wal) == {FIRST: FIRST, COMMON: "the primary's"}


def test_rewind_that_fails_leaves_the_wal_and_no_link(node):
    before = contents(node.wal), contents(node.kept)

    with pytest.raises(InterruptedError), rewind.common_wal_kept():
        raise InterruptedError

    assert (contents(node.wal), contents(node.kept)) == before
    assert not node.links.exists()

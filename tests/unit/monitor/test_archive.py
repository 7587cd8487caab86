"""Which of the former primary's segments its successor archives, and when."""

import json
from types import SimpleNamespace

import pytest
from monitor import archive

from tests.unit.succession_lab import PREFIX, Etcd

REPLICA = {"role": "replica", "state": "running"}
EXPIRED, ARCHIVED, CUT, UNSENT, PARTIAL = (f"{1:08X}{n:016X}" for n in range(1, 6))


@pytest.mark.parametrize(("former", "due"), [(REPLICA, 10), ({"state": "stopped"}, 120)])
def test_whole_segments_that_nobody_else_sends(monkeypatch, tmp_path, former, due):
    """Also one whose push was killed halfway."""
    status = tmp_path / "pg_wal/archive_status"
    status.mkdir(parents=True)
    (status.parent / "00000002.history").write_text("1\t0/5000A00\tno recovery target\n")
    for name in (EXPIRED, ARCHIVED, CUT, UNSENT, PARTIAL):
        (status / f"{name}.done").touch()
    files, queued, now = [f"{ARCHIVED}-a.zst", f"{CUT}-b.zst.pgbackrest.tmp"], {}, 0

    def pgbackrest(*words):
        info = [{"archive": [{"id": "17-1", "min": ARCHIVED}]}]
        return json.dumps(info) if "info" in words else "\n".join(files)

    monkeypatch.setattr(archive, "PGDATA", tmp_path)
    monkeypatch.setattr(archive, "_pgbackrest", pgbackrest)
    monkeypatch.setattr(archive, "_timeline", lambda: 2)
    monkeypatch.setattr(archive, "time", SimpleNamespace(monotonic=lambda: now))
    node = SimpleNamespace(name="pg2", prefix=PREFIX, archives=True)
    etcd = Etcd(members_pg1=former, members_pg3=REPLICA)
    job = archive.Archive(SimpleNamespace(served=True, node=node), etcd.call)
    for _ in range(100):
        pause = job.turn()
        queued = {path.stem: now for path in status.glob("*.ready")} | queued
        now += pause

    assert queued == {CUT: due, UNSENT: due}
    assert {path.stem for path in status.glob("*.done")} == {EXPIRED, ARCHIVED, PARTIAL}


@pytest.mark.parametrize(
    ("end", "status", "wanted"),
    [("1/0", "", True), ("1/0", "ready", False), ("0/FF000A00", "", False)],
    ids=["switched", "left to PostgreSQL", "partial"],
)
def test_last_segment_that_was_never_marked(monkeypatch, tmp_path, end, status, wanted):
    """The primary died after a switch record, before it sent the zeros that follow."""
    last, recycled = "0000000100000000000000FF", "000000010000000100000000"
    (tmp_path / "pg_wal/archive_status").mkdir(parents=True)
    (tmp_path / "pg_wal/00000002.history").write_text(f"1\t{end}\tno recovery target\n")
    for name in (last, recycled, *([f"archive_status/{last}.{status}"] if status else [])):
        (tmp_path / "pg_wal" / name).touch()
    info = json.dumps([{"archive": [{"id": "17-1", "min": ARCHIVED}]}])
    monkeypatch.setattr(archive, "PGDATA", tmp_path)
    monkeypatch.setattr(archive, "_pgbackrest", lambda *words: info if "info" in words else "")

    assert archive.missing(2) == ([last] if wanted else [])

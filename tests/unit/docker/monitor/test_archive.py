"""Test which of its retained WAL segments a node sends, when, and which it deletes."""

import time
from types import SimpleNamespace

import pytest
from backup.repository.timelines import Branch
from backup.repository.wal_index import name
from failover.keys import read
from monitor import archive, repository

from tests.unit.docker.failover_lab import PREFIX, Etcd

PRIMARY = {"role": "primary", "timeline": 3}
REPLICA = {"role": "replica", "timeline": 3, "replication_state": "streaming"}
EXPIRED, ARCHIVED, CUT = (f"{name(1, n)}-" for n in (1, 2, 3))
SKIPPED, LATER, NEWEST = (f"{name(3, n)}-0_5000A00" for n in (6, 7, 8))
STRAY, NAMESAKE = f"{name(2, 4)}-0_4000000", f"{name(3, 5)}-0_4000000"
UNARCHIVED = {CUT, SKIPPED, NEWEST, STRAY, NAMESAKE}


@pytest.mark.parametrize(
    ("keys", "sent", "left"),
    [
        ({}, {CUT: 10, SKIPPED: 120}, {NEWEST}),
        ({"members_pg3": {"role": "primary"}}, {CUT: 30, SKIPPED: 120}, {NEWEST}),
        ({"archiving": "pg1"}, {}, {CUT, SKIPPED, NEWEST}),
        ({"members_pg2": REPLICA | {"timeline": 2}}, {}, UNARCHIVED),
        ({"leader": ""}, {}, UNARCHIVED),
    ],
)
def test_segments_that_nobody_else_sends(monkeypatch, tmp_path, keys, sent, left):
    """This includes a segment whose upload was killed halfway."""
    for file in (EXPIRED, ARCHIVED, LATER, *UNARCHIVED):
        (tmp_path / file).touch()
    listed, pushed, now = f"{ARCHIVED}a.zst {CUT}b.zst.pgbackrest.tmp {LATER}.zst", {}, 0
    etcd = Etcd(**{"members_pg1": PRIMARY, "members_pg2": REPLICA, "members_pg3": REPLICA} | keys)

    def push(path):
        pushed[path.name] = now
        path.unlink()
        del etcd.rows["archiving"]

    monkeypatch.setattr(archive, "KEPT", tmp_path)
    monkeypatch.setattr(archive, "_push", push)
    clock = SimpleNamespace(monotonic=lambda: now, time=lambda: time.time() + now)
    monkeypatch.setattr(archive, "time", clock)
    monkeypatch.setattr(repository, "_run", lambda *_: listed)
    monkeypatch.setattr(repository, "archived", lambda: repository.Archived("17-1", name(1, 2)))
    monkeypatch.setattr(repository, "local_branch", lambda _: Branch(3, {1: 0x5000A00}))
    job = archive.Archive(SimpleNamespace(name="pg2", archives=True), etcd.call)
    for _ in range(100):
        now += job.turn(read(etcd.call, PREFIX))

    assert (pushed, {path.name for path in tmp_path.iterdir()}) == (sent, left)

"""Test which of its retained WAL segments a node sends, when, and which it deletes."""

import os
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


@pytest.fixture
def node(monkeypatch, tmp_path):
    """A node that keeps two segments, and whose zstd and pgBackRest are the scripts it is given."""
    for folder in ("kept", "programs", "repository"):
        (tmp_path / folder).mkdir()
    files = [tmp_path / "kept" / file for file in (CUT, SKIPPED)]
    for path in files:
        path.write_text("whole")
    monkeypatch.setattr(archive, "SEGMENT_BYTES", len("whole"))
    monkeypatch.setattr(repository, "LOCKED_SECONDS", 0)
    monkeypatch.setattr(repository, "archived", lambda: repository.Archived("17-1", ""))
    monkeypatch.setattr(repository.Archived, "names", lambda *_: [])
    monkeypatch.setenv("PATH", f"{tmp_path / 'programs'}:{os.defpath}")
    monkeypatch.chdir(tmp_path)
    etcd = Etcd()

    def send(zstd='cat "$last"', pgbackrest='cp "$last" repository'):
        for program, script in (("zstd", zstd), ("pgbackrest", pgbackrest)):
            path = tmp_path / "programs" / program
            path.write_text(f"#!/bin/sh\nfor last; do :; done\n{script}\n")
            path.chmod(0o700)
        job = archive.Archive(SimpleNamespace(name="pg2"), etcd.call)
        job._send(files, read(etcd.call, PREFIX))

    def segments(folder):
        return {path.name[:24]: path.read_text() for path in (tmp_path / folder).iterdir()}

    return SimpleNamespace(files=files, etcd=etcd, send=send, segments=segments)


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ({"pgbackrest": "echo unable to connect; exit 49"}, "unable to connect"),
        ({"pgbackrest": "echo unable to acquire lock; exit 50"}, "unable to acquire lock"),
        ({"pgbackrest": "echo no space left; exit 64"}, "no space left"),
        ({"pgbackrest": "echo killed; kill -KILL $$"}, "killed"),
        ({"zstd": "kill -KILL $$"}, "zstd a été tué"),
    ],
)
def test_segment_stays_while_its_upload_may_yet_succeed(node, script, reason):
    before = node.segments("kept")

    with pytest.raises(OSError, match=reason):
        node.send(**script)

    assert (node.segments("kept"), node.segments("repository")) == (before, {})


@pytest.mark.parametrize("cause", ["truncated", "refused"])
def test_segment_that_can_never_be_archived_is_deleted_and_holds_up_no_other(node, cause):
    node.files[0].write_text("who" if cause == "truncated" else "other")

    node.send(pgbackrest='[ "$(cat "$last")" != other ] || exit 45; cp "$last" repository')

    assert (node.segments("kept"), node.segments("repository")) == ({}, {SKIPPED[:24]: "whole"})


def test_node_that_has_lost_the_lock_keeps_its_segments(node):
    before = node.segments("kept")
    call = node.etcd.call
    # etcd leaves the TTL out of its answer when the lease has expired.
    node.etcd.call = lambda path, body: {"result": {}} if "keepalive" in path else call(path, body)

    node.send()

    assert (node.segments("kept"), node.segments("repository")) == (before, {})

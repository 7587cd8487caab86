"""Test which repair is tried when, and what must keep a replica's data from being replaced."""

import itertools
import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from failover.keys import read
from monitor import repair, replica, settings

from tests.unit.docker.failover_lab import CONFIG, PREFIX, SYNC, Etcd

PRIMARY = {"role": "primary", "state": "running", "timeline": 3}


class Stuck:
    """A fake replica, pg3, that stays broken whichever repair is tried."""

    archives = True

    def __init__(self, **keys):
        self.etcd, self.done = Etcd(**{"members_pg1": PRIMARY, **keys}), []
        self.repair = repair.Repair("pg3", PREFIX, self.etcd.call, self)
        self.follows, self.repaired = lambda: False, lambda: None
        self.activity, self.obstacle = lambda: ({"same"}, set()), lambda _: ""
        self.copies_fail = lambda: False
        self.refuses, self.broken, self.unreadable = lambda: False, lambda: True, lambda _: ""
        self.resign, self.refused_settings = lambda: None, settings.Refusal
        self.kill = lambda: self.done.append("restart")

    def fetch(self, timeline):
        """Record the first fetch."""
        if timeline and "fetch" not in self.done:
            self.done.append("fetch")

    def copy(self, _primary, *, delta):
        """Record the copy, and report that Patroni accepted it."""
        self.done.append("delta" if delta else "full")
        return True

    def wait(self):
        """Return what was done in ten minutes."""
        for _ in range(300):
            self.repair.turn(read(self.etcd.call, PREFIX))
        return self.done


def test_each_repair_is_tried_once_before_blocking():
    """Repairs are tried from the cheapest up, then the node waits for an operator."""
    node = Stuck()

    assert node.wait() == ["fetch", "restart", "delta", "full"]
    assert node.repair.blocked


def test_no_loop_across_restarts():
    """The daily limit on copies survives restarts, because they are counted in etcd."""
    node = Stuck(copies_pg3={"times": [time.time() - 2 * repair.DAY_SECONDS] * 9})
    for _ in range(5):
        node.repair = repair.Repair("pg3", PREFIX, node.etcd.call, node)
        node.wait()

    assert node.done.count("delta") + node.done.count("full") == repair.COPIES_A_DAY


@pytest.mark.parametrize(
    ("keys", "done"),
    [
        ({"leader": ""}, []),
        ({"leader": "pg3", "members_pg3": PRIMARY}, []),
        ({"config": CONFIG | {"pause": True}}, []),
        ({"members_pg1": PRIMARY | {"role": "replica"}}, []),
        ({"members_pg1": PRIMARY | {"checkpoint_after_promote": False}}, []),
        ({"health_pg1": {"stalled": "disque"}}, []),
        ({"members_pg3": {"state": repair.COPYING}}, []),
        ({"sync": SYNC | {"sync_standby": "pg3"}}, ["restart"]),
        ({"health_pg1": {"checksum_failures": 1}}, ["fetch", "restart"]),
        ({"members_pg2": {"state": repair.COPYING}}, ["fetch", "restart"]),
        ({"copying": "pg2"}, ["fetch", "restart"]),
    ],
)
def test_data_are_kept(keys, done):
    """No copy starts without a sound primary, on a synchronous standby or beside another copy."""
    assert Stuck(**keys).wait() == done


@pytest.mark.parametrize("seen", [{"broken": lambda: False}, {"unreadable": lambda _: "notes.bak"}])
def test_no_copy_without_evidence_and_a_source(seen):
    """A copy needs proof that the replica is broken, and a primary whose files are readable."""
    node = Stuck()
    vars(node).update(seen)

    assert node.wait() == ["fetch", "restart"]
    assert node.repair.blocked


def test_pause_while_the_source_is_read():
    """Checking the source may take hours, during which an operator may pause Patroni."""
    node = Stuck()
    node.unreadable = lambda _: node.etcd.put("config", CONFIG | {"pause": True}) or ""

    assert node.wait() == ["fetch", "restart"]


def test_wal_move_is_progress_and_a_full_wal_disk_blocks(monkeypatch, tmp_path):
    """Moving the WAL to its disk counts as progress, and a full WAL disk blocks repairs."""
    info = {"name": "python3", "status": "sleeping", "create_time": 0}
    copying = SimpleNamespace(pid=7, info=info), "python3 -IS /usr/local/lib/citadelle/disks.py"
    states = SimpleNamespace(STATUS_RUNNING="r", STATUS_DISK_SLEEP="d", STATUS_STOPPED="t")
    free = {tmp_path: 2**40, tmp_path.parent: 2**20}
    usage = SimpleNamespace(disk_usage=lambda path: SimpleNamespace(free=free[path], total=2**40))
    patched = {"_processes": lambda: [copying], "psutil": states, "shutil": usage, "Node": Mock()}
    for name, value in (patched | {"PGDATA": tmp_path, "WAL_DISK": tmp_path.parent}).items():
        monkeypatch.setattr(replica, name, value)
    local = replica.Replica(Mock(), Mock())

    assert (local.activity()[1], local.obstacle("pg1")) == ({7}, "son disque de WAL est plein")


def test_primary_lost_at_the_last_moment():
    """The primary disappears between the last check and the claim to start a copy."""
    node = Stuck()

    def call(path, body):
        if path == "/lease/grant":
            node.etcd.put("leader", "")
        return node.etcd.call(path, body)

    node.repair.call = call

    assert node.wait() == ["fetch", "restart"]


@pytest.mark.parametrize(
    ("activity", "copied"),
    [
        (lambda n: ({f"segment {n}"}, set()), False),
        (lambda _: (set(), {7}), False),
        (lambda n: ({f"segment {n % 5}"}, {n // 5}), True),
    ],
    ids=["replay", "long pg_rewind", "crash loop"],
)
def test_only_progress_is_waited_for(activity, copied):
    """A replica that makes progress is never recopied, but a crash loop is not progress."""
    node = Stuck()
    node.activity = map(activity, itertools.count()).__next__

    assert ("delta" in node.wait()) == copied


@pytest.mark.parametrize(
    ("identifier", "timeline", "position", "kept"),
    [
        ("1", "3", "0/FF000000", False),
        ("1", "2", "9/0", False),
        ("1", "3", "1/11", True),
        ("1", "10", "0/1", True),
        ("2", "1", "0/1", True),
    ],
)
def test_data_that_the_primary_never_had(identifier, timeline, position, kept):
    """Data are kept if they belong to another cluster, or are ahead of the primary's."""
    local = {
        "Database system identifier": identifier,
        "Latest checkpoint's TimeLineID": "1",
        "Latest checkpoint location": "0/1",
        "Min recovery ending loc's timeline": timeline,
        "Minimum recovery ending location": position,
    }
    primary = {"systemid": "1", "timeline": 3, "xlogpos": "1/10"}

    assert bool(replica.unique_data(local, primary)) == kept

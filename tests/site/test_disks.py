"""Test that `invoke up` moves a running cluster to loop devices and back."""

import json
import os
from datetime import timedelta

import pytest

from citadelle.apply.components import readiness
from citadelle.audit.controls import containers
from citadelle.audit.reads import fresh
from citadelle.backup import repository
from citadelle.base.waiting import wait_until
from citadelle.clients import connect, engine
from citadelle.clients.patroni import Patroni
from citadelle.clients.prometheus import Prometheus
from citadelle.model.cluster import Cluster
from citadelle.model.topology import inventory
from tests.operator import invoke
from tests.site import _loops

pytestmark = [
    pytest.mark.disruptive,
    pytest.mark.skipif(os.geteuid() != 0, reason="monter un disque demande root"),
]
# This allows for moving several nodes, one after the other.
SECONDS = 900
ROWS = "SELECT count(*) FROM public.disques"


def succeed(cluster, *task, stdin=""):
    """Run a task that must succeed, and return its output."""
    done = invoke(cluster.home, *task, stdin=stdin, seconds=SECONDS)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def refused(cluster, *task):
    """Run a task that must fail, and return its output on one line."""
    done = invoke(cluster.home, *task, seconds=SECONDS)
    assert done.returncode, done.stdout
    return " ".join((done.stdout + done.stderr).split())


def rows(cluster):
    """Return how many of the test's rows an application reads."""
    with connect.connection(cluster, "pooled") as pooled:
        return pooled.execute(ROWS).fetchone()[0]


@pytest.fixture(scope="module")
def loops(tmp_path_factory):
    """Three disks: one for a node's data, one for its WAL, and one for everything else."""
    folder = tmp_path_factory.mktemp("disques")
    with (
        _loops.disk(folder, "donnees", 4096) as data,
        _loops.disk(folder, "wal", 4096) as wal,
        _loops.disk(folder, "reste", 8192) as rest,
    ):
        yield data, wal, rest


@pytest.fixture(scope="module")
def moved(arena, loops):
    """Move the primary, an etcd member and the repository; yield the cluster and that primary."""
    data, wal, rest = (str(disk.path) for disk in loops)
    node, before = Patroni(arena).require_leader(), arena.home.machines.read_text()
    with connect.connection(arena, "rw") as rw:
        rw.execute("CREATE TABLE public.disques AS SELECT generate_series(1, 1000) n")
    changes = {
        node: {"disks": {"data": data, "wal": wal, "logs": rest}},
        "etcd3": {"disks": {"data": rest}},
        "backup1": {"disks": {"repository": rest}},
    }
    arena.home.machines.write_text(inventory.fill_example(before, changes))
    try:
        (loops[1].path / "paie.xls").touch()
        assert "d'autres données (paie.xls)" in refused(arena, "up")
        (loops[1].path / "paie.xls").unlink()
        assert not json.loads(succeed(arena, "plan", "--json"))["outage"]
        succeed(arena, "roll", "--node", "etcd3")  # a forced restart moves its disk too
        assert (loops[2].path / arena.name / "data-etcd3").is_dir()
        succeed(arena, "up")
        yield Cluster.load(arena.home), node
    finally:
        arena.home.machines.write_text(before)
        succeed(arena, "up")
        succeed(arena, "disks.forget", "--yes")
    assert rows(arena) == 1000
    assert not [path for disk in loops for path in disk.path.glob(arena.name)]
    with connect.connection(arena, "rw") as rw:
        rw.execute("DROP TABLE public.disques")


def test_everything_is_on_its_disk_and_measured(moved, loops):
    """The audit's disk controls pass, and Prometheus has the free space of each path."""
    (cluster, node), (data, wal, rest) = moved, (disk.path / moved[0].name for disk in loops)
    controls = [c for c in containers.CONTROLS if c.identifier in ("CT-11", "CT-12", "CT-23")]
    wanted = {f"/var/lib/disques/{v}" for v in (f"wal-{node}", f"log-{node}", "data-etcd3")}

    def unmeasured():
        found = Prometheus(cluster).query("node_filesystem_avail_bytes")
        return ", ".join(wanted - {row["mountpoint"] for row in found}) or None

    assert rows(cluster) == 1000
    assert (data / f"data-{node}/pgdata/pg_wal").is_symlink()
    assert [*wal.glob(f"wal-{node}/*/0000*")]
    assert (rest / "backup-backup1/main/backup.info").exists()
    assert [found.seen for c in controls if not (found := c.check(fresh(cluster))).ok] == []
    wait_until(unmeasured, "Mesures", 60)


def test_copied_again_promoted_and_backed_up(moved, loops):
    """After Patroni's own reinit, the node's WAL is on its disk again and it can be promoted."""
    (cluster, node), wal = moved, loops[1].path / moved[0].name / f"wal-{moved[1]}"
    if Patroni(cluster).leader() == node:
        succeed(cluster, "switchover")
    before = [*wal.iterdir()]
    succeed(cluster, "patronictl", "--arguments", f"reinit {cluster.name} {node} --force --wait")
    readiness.wait_settled(cluster)
    succeed(cluster, "switchover", "--to", node)
    succeed(cluster, "backup")

    assert len(after := [*wal.iterdir()]) == 1
    assert after != before
    assert Patroni(cluster).leader() == node
    assert rows(cluster) == 1000


@pytest.mark.slow
def test_restored_in_place_with_its_wal_elsewhere(moved, loops):
    """The data set aside keep their WAL, and the restored data get a new one on the same disk."""
    (cluster, node), data = moved, loops[0].path / moved[0].name / f"data-{moved[1]}"
    wal = loops[1].path / cluster.name / f"wal-{node}"
    if Patroni(cluster).leader() != node:
        succeed(cluster, "switchover", "--to", node)
    former = wal / (data / "pgdata/pg_wal").readlink().name
    with connect.connection(cluster, "rw") as rw:
        (now,) = rw.execute("SELECT date_trunc('second', clock_timestamp())").fetchone()
        target = now + timedelta(seconds=1)
        rw.execute("SELECT pg_sleep_until(%s)", [target + timedelta(seconds=0.1)])
        rw.execute("DELETE FROM public.disques")
    sentence = f"revenir au {repository.format_time(target, cluster.settings)}\n"
    succeed(cluster, "restore", "--to", target.isoformat(), stdin=sentence)
    restored = wal / (data / "pgdata/pg_wal").readlink().name

    assert rows(cluster) == 1000
    assert restored != former
    assert [*restored.glob("0000*")]
    assert [*former.glob("0000*")]
    succeed(cluster, "restore.forget", "--yes")
    succeed(cluster, "status")


@pytest.mark.parametrize("disk", [0, 2], ids=["data", "repository-etcd-and-logs"])
def test_down_then_up_without_a_disk(moved, loops, disk):
    """The other nodes serve, and the node without its disk writes nothing to the root disk.

    After `down`, `docker volume prune` would find no data to delete.
    """
    (cluster, node), data = moved, loops[disk]
    if Patroni(cluster).leader() == node:
        succeed(cluster, "switchover")
    succeed(cluster, "down")
    dangling = engine.cli.docker(
        "volume", "ls", "-qf", "dangling=true", "-f", f"name={cluster.name}_"
    )
    assert [
        name for name in dangling.split() if "_conf-" not in name and "_gauge" not in name
    ] == []
    data.unmount()
    try:
        assert f"{node} ne démarre pas" in refused(cluster, "up")
        assert Patroni(cluster).leader() not in (None, node)
        assert [*data.path.iterdir()] == []
    finally:
        data.mount()
    succeed(cluster, "up")

    assert rows(cluster) == 1000

"""Test moving volumes between the engine and loop devices, under their own name, with no server."""

import os
import re
import shutil
from contextlib import suppress
from datetime import UTC, datetime

import pytest

from citadelle import pki
from citadelle.apply.components import teardown
from citadelle.apply.nodes import disk_moves
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.clients.oneoff import confined, prune_guard
from citadelle.clients.oneoff.confined import owned
from citadelle.clients.oneoff.disk_volumes import store
from citadelle.deploy import disk_checks, images
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import LocatedName
from tests.confined import Confined, labels
from tests.site import _loops
from tests.unit import factory

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="monter un disque demande root")
NAME = f"disks-{os.getpid()}"
FILL = """
cd /v; install -d -m 750 -o 901 -g 902 pgdata pgdata/pg_wal pgdata/vide
head -c 3000000 /dev/urandom > pgdata/table; ln pgdata/table pgdata/lien; ln -s table pgdata/latest
echo wal > pgdata/pg_wal/segment; chown -hR 901:902 pgdata
"""
CONTENT = """
cd /v; find -L . -printf '%p %m %U:%G %y\\n' | sort; stat -c %h pgdata/table
find -L . -type f -exec sha256sum {} + | sort
"""


class Killed(BaseException):
    """Simulates a kill of the command, after which no Docker command runs."""


@pytest.fixture(scope="module")
def pod(arena):
    """An image with a shell and Python."""
    return images.name(arena.topology, "pod")


class Bench:
    """One machine's volumes, with methods to move pg1's between disks."""

    def __init__(self, home, pod):
        self.home, self.pod = home, pod
        self.store = store(self.cluster(), self.cluster().topology.machines[0])

    def cluster(self, **paths):
        """Return the cluster whose pg1 has these disks."""
        own = {"pg1": {"disks": {key: str(one.path) for key, one in paths.items()}}}
        return Cluster(factory.topology(CLUSTER_NAME=NAME, **(own if paths else {})), self.home)

    def confined(self):
        """Return a container on pg1's data, and on its WAL if that has a volume."""
        options = [f"--volume={NAME}_data-pg1:/v", *labels(self.cluster()), "--cpu-shares=2"]
        if "wal-pg1" in self.store.locations():
            options.append(f"--volume={NAME}_wal-pg1:/var/lib/wal")
        rights = ("CHOWN", "DAC_OVERRIDE", "FOWNER")
        return Confined(self.pod, user=0, rights=rights, options=options)

    def sh(self, script):
        """Run a shell script on pg1's volumes."""
        return self.confined().run("sh", "-euc", script)

    def start(self):
        """Start a sleeping container that stands in for pg1."""
        box = self.confined()
        options = [*box.options, "--stop-signal=KILL", "--label=com.docker.compose.oneoff=False"]
        Confined(self.pod, options=options).detach(f"{NAME}-pg1", "sleep", "600")

    def up(self, **paths):
        """Do to the volumes what `invoke up` does."""
        cluster = self.cluster(**paths)
        disk_moves.resume(cluster, Steps())
        disk_checks.create(cluster, self.store.machine, owned(cluster, "volume"))
        disk_moves.move(cluster, "pg1", lambda _: None)

    def dangling(self):
        """Return the volumes that `docker volume prune` would delete, gauges apart."""
        found = engine.cli.docker("volume", "ls", "-qf", "dangling=true", "-f", f"name={NAME}_")
        return [name for name in found.split() if "_gauge" not in name]


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    """A home with certificates, since the volumes are labelled with their authority."""
    cluster = factory.cluster(Home(tmp_path_factory.mktemp("disks")))
    pki.ensure(cluster, datetime.now(UTC))
    return cluster.home


@pytest.fixture
def one(tmp_path):
    """A disk whose path has quotes and a comma, which Docker's options must keep intact."""
    with _loops.disk(tmp_path, 'l\'été, "24"', 32) as disk:
        yield disk


@pytest.fixture
def other(tmp_path):
    """A second disk."""
    with _loops.disk(tmp_path, "autre", 32) as disk:
        yield disk


@pytest.fixture
def bench(home, pod, one, other, monkeypatch):
    """Test data for pg1 in an engine volume. The teardown checks that `destroy` removes it all."""
    monkeypatch.setattr(
        prune_guard, "pod_image", lambda _cluster, machine: LocatedName(pod, machine)
    )
    made = Bench(home, pod)
    made.store.create("data-pg1", "", confined.labels(made.cluster()))
    try:
        made.sh(FILL)
        yield made
    finally:
        teardown.destroy(NAME, pki.fingerprint(home))
    assert not [*one.path.glob(f"{NAME}*"), *other.path.glob(f"{NAME}*")]
    assert not engine.cli.docker("ps", "-aqf", f"name={NAME}")


def test_moves_between_disks_keep_every_file_owner_and_link(bench, one, other):
    for paths in (
        {"data": one, "wal": other},
        {"data": other, "wal": one},
        {"data": one},
        {},
    ):
        bench.sh("date +%N | tee -a /v/pgdata/table >> /v/pgdata/pg_wal/segment")
        before = bench.sh(CONTENT)
        bench.start()
        disk_checks.check(bench.cluster(**paths))
        bench.up(**paths)

        assert bench.sh(CONTENT) == before
        assert disk_checks.pending(bench.cluster(**paths)) == ()
        assert bench.sh("realpath /v/pgdata/pg_wal").startswith("/var/lib/wal/") == ("wal" in paths)
        assert bench.dangling() == []
    assert [*one.path.glob(f"{NAME}/ancien-*-data-pg1/pgdata/table")]
    disk_moves.forget(bench.cluster())
    disk_moves.clean_up(bench.cluster())
    assert [*bench.store.locations()] == ["data-pg1"]
    assert not [*one.path.glob(f"{NAME}*")]
    assert bench.sh(CONTENT) == before


def test_killed_after_each_step(bench, one, monkeypatch):
    """No node starts mid-move, a prune would delete no data, and the next `up` resumes."""
    before, real, seen, dead = bench.sh(CONTENT), engine.cli.docker, set(), []

    def docker(*argv, **options):
        if dead:
            raise Killed
        said = real(*argv, **options)
        changes = argv[:2] in (("volume", "create"), ("volume", "rm"), ("run", "--detach"))
        changes |= argv[0] == "stop" or "-euc" in argv or argv[-1:] == (f"{NAME}-pg1",)
        step = (argv[:2] if argv[0] != "run" else (), re.sub(r"\d", "", argv[-1]))
        if changes and "inspect" not in argv and step not in seen:
            seen.add(step)
            dead.append(step)
            raise Killed
        return said

    for paths in ({"data": one}, {}):
        disk_checks.create(
            bench.cluster(**paths), bench.store.machine, owned(bench.cluster(), "volume")
        )
        bench.start()
        seen.clear()
        while True:
            with monkeypatch.context() as patch, suppress(Killed):
                patch.setattr(engine.cli, "docker", docker)
                bench.up(**paths)
                break
            print(dead.pop())
            if "bascule-data-pg1" in bench.store.locations():
                with pytest.raises(CitadelleError, match="inachevé"):
                    disk_checks.refuse_unfinished(bench.cluster(**paths), ["pg1"])
                assert not [name for name in bench.dangling() if "_ancien" in name]

        assert len(seen) > 10
        assert bench.sh(CONTENT) == before
        assert disk_checks.pending(bench.cluster(**paths)) == ()


def test_unfit_paths_are_refused(bench, one, other):
    """The cases are no mounted disk, foreign data, this node's unused data and lack of space."""

    def refused(why, disk=one):
        with pytest.raises(CitadelleError, match=why):
            disk_checks.check(bench.cluster(data=disk))

    refused("aucun disque n'y est monté", _loops.Disk(one.file, one.path / "absent"))
    one.unmount()
    refused("aucun disque n'y est monté")
    assert [*one.path.iterdir()] == []
    one.mount()
    (one.path / "paie.xls").touch()
    refused(r"d'autres données \(paie.xls\)")
    (other.path / NAME / "data-pg1/pgdata").mkdir(parents=True)
    refused("s'y trouve déjà", other)
    shutil.rmtree(other.path / NAME)
    bench.sh("head -c 40000000 /dev/zero > /v/pgdata/grande")
    refused("nécessaires", other)
    assert bench.store.locations() == {"data-pg1": ""}


def test_failed_copy_leaves_the_node_running_where_it_was(bench, one):
    """The disk fills up during the copy."""
    bench.sh("head -c 40000000 /dev/zero > /v/pgdata/grande")
    bench.start()
    with pytest.raises(CitadelleError, match="No space left"):
        bench.up(data=one)

    assert engine.api.inspect("container", f"{NAME}-pg1")[0]["State"]["Running"]
    assert bench.store.locations()["data-pg1"] == ""


def test_unmounted_disk_starts_nothing(bench, one):
    """Even the engine cannot start the node, and a new disk needs `disks.accept`."""
    bench.up(data=one)
    cluster = bench.cluster(data=one)
    bench.start()
    engine.cli.docker("stop", f"{NAME}-pg1")
    one.unmount()
    with pytest.raises(CitadelleError, match="le disque n'est pas monté"):
        engine.cli.docker("start", f"{NAME}-pg1")
    assert engine.unmounted(engine.api.inspect("container", f"{NAME}-pg1")[0]["State"]["Error"])
    assert [*disk_checks.absent(cluster)] == ["pg1"]
    assert [*one.path.iterdir()] == []
    with pytest.raises(CitadelleError, match="Rien n'a été supprimé"):
        disk_moves.forget(cluster)
    with pytest.raises(CitadelleError, match="aucun disque"):
        disk_moves.accept(cluster, "pg1", print)
    one.format()
    one.mount()
    assert [*disk_checks.absent(cluster)] == ["pg1"]
    told = []
    disk_moves.accept(cluster, "pg1", told.extend)
    assert "VIDE" in told[0]
    assert disk_checks.absent(cluster) == {}


def test_wal_outlives_its_data_disk(bench, one, other):
    """It leaves the node's WAL volume, which PostgreSQL's next start would empty."""
    bench.up(data=one, wal=other)
    cluster = bench.cluster(data=one, wal=other)
    one.unmount()
    one.format()
    one.mount()
    disk_moves.accept(cluster, "pg1", print)

    (segment,) = other.path.glob(f"{NAME}/ancien-*-wal-pg1/*/segment")
    assert segment.read_text() == "wal\n"
    assert bench.sh("find /v /var/lib/wal -mindepth 1") == ""
    assert (disk_checks.absent(cluster), bench.dangling()) == ({}, [])


def test_data_that_the_engine_forgot_come_back_when_told(bench, one):
    """This happens after `docker system prune --volumes`, or on a reinstalled machine."""
    before, cluster = bench.sh(CONTENT), bench.cluster(data=one)
    bench.up(data=one)
    engine.cli.docker("rm", *prune_guard.find(NAME, bench.store.ca, [bench.store.machine]))
    engine.cli.docker("volume", "rm", f"{NAME}_data-pg1")
    with pytest.raises(CitadelleError, match=r"disks\.accept pg1"):
        bench.up(data=one)
    disk_moves.accept(cluster, "pg1", print)

    assert bench.sh(CONTENT) == before


def test_down_leaves_nothing_to_prune(bench):
    """A stopped container protects the volumes, and is removed once the services are back."""
    bench.start()
    teardown.down(bench.cluster())
    teardown.down(bench.cluster())

    assert bench.dangling() == []
    assert not engine.cli.docker("ps", "-qf", f"name={NAME}")
    bench.start()
    disk_moves.clean_up(bench.cluster())
    assert prune_guard.find(NAME, bench.store.ca, [bench.store.machine]) == []

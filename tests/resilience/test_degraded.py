"""Test a new site's answer to one part that is silent, cut off or full, on real small disks."""

import os
import shutil
import subprocess
from contextlib import ExitStack, closing, contextmanager, suppress

import psycopg
import pytest
from pgbouncer.lost_sessions import WATCH_SECONDS

from citadelle.base.errors import CitadelleError
from citadelle.clients import connect
from citadelle.clients.patroni import Patroni
from citadelle.lab.faults import containers, partitions, run
from citadelle.lab.faults.catalogue import named
from citadelle.lab.report import chaos_report
from citadelle.model.cluster import Cluster
from tests.arena import raised
from tests.resilience._scene import until
from tests.site._loops import disk

pytestmark = [
    pytest.mark.disruptive,
    pytest.mark.slow,
    pytest.mark.own_cluster,
    pytest.mark.skipif(os.geteuid() != 0, reason="mount demande root"),
]
MEGABYTES = {"data": 300, "wal": 8000, "logs": 100, "larger": 2000}
GROW = "INSERT INTO kept SELECT generate_series(2, 200000)"


@pytest.fixture(scope="module")
def disks(tmp_path_factory):
    """The mount points of each node."""
    folder, found = tmp_path_factory.mktemp("disks"), {"pg1": {}, "pg2": {}, "pg3": {}}
    with ExitStack() as stack:
        for node, paths in found.items():
            for kind, size in MEGABYTES.items():
                paths[kind] = str(stack.enter_context(disk(folder, f"{kind}-{node}", size)).path)
        yield found


def declared(disks, data):
    return {
        node: {"disks": {"data": paths[data], "wal": paths["wal"], "logs": paths["logs"]}}
        for node, paths in disks.items()
    }


@pytest.fixture(scope="module")
def etcd_disk(tmp_path_factory):
    with disk(tmp_path_factory.mktemp("etcd"), "etcd3", 1000) as found:
        yield str(found.path)


@pytest.fixture(scope="module")
def arena(disks, etcd_disk):
    places = declared(disks, "data") | {"etcd3": {"disks": {"data": etcd_disk}}}
    with raised("degrade", places, REMOTE_REPLICATION="secours") as cluster:
        yield cluster


@contextmanager
def filled(folder, leaving=0):
    file, usage = f"{folder}/filler", shutil.disk_usage(folder)
    size = usage.free - leaving if leaving else usage.total
    # fallocate fails for lack of space, and ext4 keeps the blocks that it has taken.
    subprocess.run(["fallocate", "-l", str(size), file], check=False)
    try:
        yield
    finally:
        subprocess.run(["rm", file], check=True)


def roles(scene):
    return {member.role: member.name for member in Patroni(scene.cluster).members()}


def test_switchovers_stay_in_the_preferred_datacentre_and_are_no_failover(scene):
    before = scene.status()["last_failover"]
    scene.task("switchover")
    scene.task("switchover")

    after = scene.status()
    assert (after["leader"], after["last_failover"]) == (scene.primary, before)


def test_machine_that_is_silent_for_five_seconds_keeps_its_sessions(scene):
    rules = partitions.isolation(scene.cluster.topology)
    with connect.connection(scene.cluster, "rw") as session:
        partitions.apply(scene, scene.primary, rules)
        try:
            scene.sql(scene.primary, "SELECT pg_sleep(4)")  # removing the rules takes a second
        finally:
            partitions.heal(scene)
        session.execute("INSERT INTO kept VALUES (2)")

    assert roles(scene)["leader"] == scene.primary


def test_transaction_behind_a_frozen_load_balancer_releases_its_locks(scene):
    """The sessions of the other pooler, and those opened since the freeze, are left alone."""

    def pooled(node):
        point = scene.cluster.topology.endpoint("pooled", node)
        login = connect.parameters(scene.cluster, "pooled")
        login |= {"host": point.host, "port": point.port}
        return closing(psycopg.connect(**login, autocommit=True))

    with pooled("pgbouncer1") as lost, pooled("pgbouncer2") as other:
        other.execute("BEGIN; INSERT INTO kept VALUES (10)")
        lost.execute("BEGIN; UPDATE kept SET n = 2")
        containers.pause(scene, "haproxy1")
        other.execute("SET LOCAL lock_timeout = '60s'; UPDATE kept SET n = n + 2")
        with pooled("pgbouncer1") as later:
            later.execute("BEGIN; INSERT INTO kept VALUES (20)")
            later.execute("SELECT pg_sleep(%s)", [WATCH_SECONDS])
            later.execute("COMMIT")
        other.execute("COMMIT")

        assert other.execute("TABLE kept ORDER BY n").fetchall() == [(3,), (12,), (20,)]


def test_firewall_between_the_primary_and_the_load_balancers_is_named(scene):
    rules = partitions.from_nodes(scene.cluster.topology, scene.cluster.haproxy)
    partitions.apply(scene, scene.primary, rules)
    try:
        scene.wait_problem(f"haproxy1 ne joint pas le primaire {scene.primary}")
        scene.wait_alert("EntreeSansServeur")
    finally:
        partitions.heal(scene)


def test_nearly_full_disk_of_etcd_is_named(scene, etcd_disk):
    warning = "le disque de etcd3 est plein à plus de 90 %"
    assert warning not in " ".join(scene.status()["warnings"])

    with filled(etcd_disk, leaving=70 * 2**20):
        until(lambda: warning in " ".join(scene.status()["warnings"]), warning)
        assert warning in scene.task("doctor")


def test_full_log_disk_is_reported_even_after_it_is_freed(scene, disks):
    with filled(disks[scene.primary]["logs"]):
        scene.wait_problem(f"{scene.primary} (journaux) est plein")
        scene.write("INSERT INTO kept VALUES (2)")
    until(lambda: scene.status()["healthy"], "Cluster sain")

    assert "enregistrements d'audit" in " ".join(scene.status()["warnings"])


def test_full_primary_is_replaced_only_once_its_standby_has_room(scene, disks):
    with ExitStack() as primary:
        with filled(disks[scene.standby]["data"]):
            primary.enter_context(filled(disks[scene.primary]["data"]))
            scene.wait_problem(f"{scene.primary} (données) est plein")
            assert "manque aussi de place" in scene.task("switchover", code=2)
            scene.sql(scene.primary, "SELECT pg_sleep(15)")  # longer than the failover's delay
            assert roles(scene)["leader"] == scene.primary
        scene.wait_promoted(scene.standby)

        assert scene.rows() == [1]
        scene.write(GROW)
        scene.wait_alert("FailoverImprevu")
        assert "disque de données est plein" in scene.status()["last_failover"]["cause"]


def test_full_data_disk_is_a_fault_that_loses_nothing(scene):
    (fault,) = named("disque-donnees-plein")

    outcome = run.once(fault, scene, run.instruments(scene.cluster))

    chaos_report.show([outcome])
    assert outcome.failures() == []


def test_full_primary_can_still_change_its_synchronous_standby(scene, disks):
    """Patroni writes postgresql.conf through a temporary file, for which there is no room."""
    with filled(disks[scene.primary]["data"]):
        containers.pause(scene, *containers.pod(scene.standby))
        scene.write(connect.WRITE)

        assert scene.sql(scene.primary, "SHOW synchronous_standby_names") == scene.remote


@pytest.mark.parametrize("tool", ["invoke", pytest.param("patronictl", marks=pytest.mark.variant)])
def test_switchover_of_a_full_primary_ends_with_the_standby_serving(scene, disks, tool):
    with filled(disks[scene.primary]["data"]):
        with pytest.raises(psycopg.errors.DiskFull):
            scene.write(GROW)
        if tool == "invoke":
            assert "Bascule faite par un failover" in scene.task("switchover", code=1)
        else:
            with suppress(AssertionError):  # patronictl may give up before the promotion
                order = f"switchover --candidate {scene.standby} --force"
                scene.task("patronictl", "--arguments", order)
        scene.wait_promoted(scene.standby)

        assert scene.rows() == [1]
        scene.write(GROW)


def test_up_moves_every_full_node_to_its_larger_disk(scene, disks):
    home = scene.cluster.home
    with ExitStack() as stack:
        for paths in disks.values():
            stack.enter_context(filled(paths["data"]))
        for node in disks:
            with suppress(CitadelleError):  # it crashes the node
                scene.sql(node, "CHECKPOINT")
        text = home.machines.read_text()
        for paths in disks.values():
            text = text.replace(paths["data"], paths["larger"])
        home.machines.write_text(text)
        scene.cluster = Cluster.load(home)
        scene.task("up", "--yes")

        assert scene.rows() == [1]
        scene.write(GROW)
        seen = scene.status()
        assert seen["healthy"]
        assert seen["leader"] != scene.remote

"""Test failures that need an operator: the cause is named, with a command that repairs it."""

import base64
from datetime import UTC, datetime

import pytest

from citadelle.apply.components import etcd_member
from citadelle.backup import backups
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, etcd
from citadelle.lab.faults import containers, processes
from citadelle.lab.faults.catalogue import named
from citadelle.lab.load import cluster_checks
from citadelle.machines import data_volumes
from citadelle.recovery.dr import standby
from citadelle.shared.data_paths import DATA, PGDATA
from tests.resilience._scene import until

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


def write_without_replicas(scene):
    """Kill both replicas, then commit a row that only the primary has."""
    until(lambda: scene.sql(scene.remote, "SELECT to_regclass('public.kept')"), "Table répliquée")
    containers.kill(scene, scene.standby, scene.remote)
    scene.go_alone()
    scene.write("INSERT INTO kept VALUES (2)")


@pytest.mark.parametrize("power_cut", [pytest.param(False, marks=pytest.mark.variant), True])
def test_data_of_every_etcd_lost(scene, power_cut):
    """The replicas lack a row and start first, yet neither may become the primary."""
    cluster = scene.cluster
    write_without_replicas(scene)
    containers.kill(scene, *cluster.etcd, *[scene.primary] * power_cut)
    for node in cluster.etcd:
        etcd_member.wipe(cluster, node)
    engine.cli.docker("start", *map(scene.container, (*cluster.etcd, scene.standby, scene.remote)))
    scene.wait_problem("etcd a perdu ses données")

    scene.task("up")

    assert (scene.status()["leader"], scene.rows()) == (scene.primary, [1, 2])


def test_etcd_at_its_quota(scene):
    """Keys that are not the cluster's are deleted only after confirmation; the primary stays."""
    client, value = etcd.as_root(scene.cluster), base64.b64encode(bytes(2**20)).decode()
    with pytest.raises(etcd.EtcdError, match="space exceeded"):
        [client.call("/kv/put", etcd.key_of(f"/other/{n}") | {"value": value}) for n in range(99)]
    scene.wait_problem("NOSPACE")

    assert "ne répond pas" not in scene.task("status", code=1)
    assert "invoke etcd.repair" in scene.task("switchover", "--plan", code=2)
    assert "/other/0" in scene.task("etcd.repair", stdin="non\n", code=2)
    assert client.call("/kv/range", etcd.key_of("/other/0"))["count"] == "1"
    scene.task("etcd.repair", "--yes")
    assert scene.status()["leader"] == scene.primary

    # A new member replays that overflow, and one in three or so raises NOSPACE again.
    for member in 2 * scene.cluster.etcd:
        scene.task("node.rebuild", member, "--yes")
    assert scene.status()["leader"] == scene.primary


def test_etcd_members_rebuilt(scene):
    """Any member can be rebuilt if the others form a majority; `etcd.repair --reset` does all."""
    containers.kill(scene, scene.etcd_followers[0])
    assert "majorité" in scene.task("node.rebuild", scene.etcd_leader, "--yes", code=2)
    containers.revive(scene)
    scene.wait_healthy()

    scene.task("node.rebuild", scene.etcd_leader, "--yes")
    scene.task("etcd.repair", "--reset", "--yes")

    assert (scene.status()["leader"], scene.rows()) == (scene.primary, [1])


def test_forced_promotion(scene):
    """Row 2 comes from the archive. Row 3 is lost, but stays on the old primary until rebuilt."""
    assert "tient le verrou" in scene.task("failover", "--plan", code=2)
    write_without_replicas(scene)
    backups.flush(scene.cluster)
    processes.each(scene.container(scene.primary), "^postgres: .* archiver", "kill", "-STOP")
    scene.write("INSERT INTO kept VALUES (3)")
    containers.kill(scene, scene.primary)
    digest = f"cat {PGDATA}/global/pg_control {PGDATA}/pg_wal/0* | cksum"
    before = data_volumes.run_on_node(scene.cluster, scene.primary, digest)
    engine.cli.docker("start", *map(scene.container, (scene.standby, scene.remote)))
    scene.wait_problem("personne n'est promu")
    until(lambda: [m["state"] for m in scene.status()["members"]] == ["running"] * 2, "Survivants")

    assert "invoke failover" in scene.task("doctor", code=2)
    assert "invoke failover" in scene.task("dr.promote", "--plan", code=1)
    sentence = scene.task("failover", "--plan").split('"')[1]
    scene.task("failover", "--confirm", "oui", code=2)
    scene.task("failover", "--confirm", sentence)
    assert scene.rows() == [1, 2]

    since = datetime.now(UTC)
    containers.revive(scene)
    until(lambda: "quarantaine" in scene.log(scene.primary, since), "Quarantaine")
    assert data_volumes.run_on_node(scene.cluster, scene.primary, digest) == before
    assert "seule copie" in scene.task("node.rebuild", scene.primary, "--yes")
    scene.wait_healthy()
    if scene.status()["leader"] == scene.remote:
        scene.task("switchover")


def test_forced_promotion_of_a_closed_replica(scene):
    """Patroni no longer waits for the replica to open, and demotes a primary without the lock."""
    replicas = (scene.standby, scene.remote)
    with scene.savepoints():
        scene.sql(scene.primary, "CHECKPOINT")
        assert cluster_checks.replication_problems(scene.cluster) == []
        for node in replicas:
            scene.sql(node, "CHECKPOINT")
        write_without_replicas(scene)
        backups.flush(scene.cluster)
        containers.kill(scene, scene.primary)
    since = datetime.now(UTC)
    engine.cli.docker("start", *map(scene.container, replicas))
    until(lambda: all("Still starting up" in scene.log(n, since) for n in replicas), "Réplicas")
    assert all(standby.refuses_connections(scene.cluster, node) for node in replicas)

    scene.task("failover", "--confirm", scene.task("failover", "--plan").split('"')[1])

    assert scene.rows() == [1, 2]
    assert not any("Demoting self" in scene.log(node, since) for node in replicas)
    containers.revive(scene)
    until(lambda: "quarantaine" in scene.log(scene.primary, since), "Quarantaine")
    scene.task("node.rebuild", scene.primary, "--yes")
    scene.wait_healthy()
    if scene.status()["leader"] == scene.remote:
        scene.task("switchover")


def sync_standby(scene):
    """Return the standby that would be promoted, if there is one."""
    return etcd.read_keys(scene.cluster).json("sync").get("sync_standby")


@pytest.mark.usefixtures("remote_may_be_synchronous")
def test_damaged_page_on_the_standby(scene):
    """A query finds the damage, and the remote standby is synchronous until the rebuild."""
    node, read = scene.standby, "SELECT n FROM public.kept"
    path = scene.frozen_table_file()
    assert cluster_checks.replication_problems(scene.cluster) == []
    containers.stop(scene, node)
    damage = f"echo abîmé | dd of={PGDATA}/{path} bs=1 seek=4000 conv=notrunc"
    data_volumes.run_on_node(scene.cluster, node, damage)
    containers.revive(scene)
    scene.wait_healthy()
    with pytest.raises(CitadelleError, match="invalid page"):
        scene.sql(node, read)
    scene.wait_problem(f"{node} a des pages abîmées")

    until(lambda: sync_standby(scene) == scene.remote, "Réplica sain synchrone")
    said = scene.task("status", code=1)
    assert f"{node} laisse la place de réplica synchrone à un nœud sain" in said

    containers.kill(scene, scene.remote)
    until(lambda: sync_standby(scene) == node, "Réplica abîmé synchrone, faute de mieux")
    containers.revive(scene)
    until(lambda: sync_standby(scene) == scene.remote, "Réplica sain de nouveau synchrone")

    assert f"invoke node.rebuild {node}" in scene.task("doctor")
    assert "pages abîmées" in scene.task("switchover", "--to", node, code=2)
    scene.wait_alert("PagesAbimees")
    assert "est le primaire" in scene.task("node.rebuild", scene.primary, "--yes", code=2)
    scene.task("node.rebuild", node, stdin=f"{node}\n")
    assert scene.sql(node, read) == "1"


def test_missing_wal_without_the_repository(scene):
    """The replica is then copied from the primary."""
    since, (fault,) = datetime.now(UTC), named("wal-recycle")
    fault.inject(scene)
    containers.kill(scene, "backup1")
    engine.cli.docker("start", scene.container(scene.standby))

    until(lambda: scene.standby in etcd.read_keys(scene.cluster).complete, "Réplica synchrone")
    assert "replica has been created using basebackup" in scene.log(scene.standby, since)


def test_last_segment_that_the_standby_never_marked(scene):
    """The new primary archives it, and is promoted without waiting for a frozen repository.

    This happens when the primary dies between a switch record and its segment's padding.
    """
    known, wal = cluster_checks.archive_gaps(scene.cluster), f"{PGDATA}/pg_wal"
    containers.pause(scene, "backup1")
    # Stop the background writers, so that no WAL record follows the switch.
    writers = "backend_type ~ '^(autovacuum|background writer|checkpointer)'"
    pids = scene.sql(scene.primary, f"SELECT pid FROM pg_stat_activity WHERE {writers}")  # noqa: S608
    engine.execute(scene.container(scene.primary), "sh", "-c", 'kill -STOP "$@"', "", *pids.split())
    scene.write("INSERT INTO kept VALUES (2)")
    segment = scene.sql(scene.primary, "SELECT pg_walfile_name(pg_switch_wal() - 1)")
    standby, mark = scene.container(scene.standby), f"{wal}/archive_status/{segment}.done"
    engine.execute(standby, "sh", "-c", 'until rm "$0"; do sleep 0.1; done', mark)
    containers.kill(scene, scene.remote)
    engine.execute(standby, "sh", "-c", f"rm {DATA}/unarchived/{segment}-*")
    containers.kill(scene, *containers.pod(scene.primary))
    assert scene.rows() == [1, 2]
    engine.cli.docker("unpause", scene.container("backup1"))

    until(lambda: not cluster_checks.archive_problems(scene.cluster, known), "Archive sans trou")
    assert f"segment {segment} archivé" in engine.logs(standby)

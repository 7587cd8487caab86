"""Test that a node that only looks broken is reported, but not overwritten or failed over."""

from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest
from monitor import repair

from citadelle.apply import executor
from citadelle.apply.plan.actions import Kind
from citadelle.apply.plan.rollout import Scope
from citadelle.base.errors import CitadelleError
from citadelle.clients import connect, engine, etcd
from citadelle.clients.patroni import Patroni
from citadelle.lab.faults import containers
from citadelle.lab.faults.run import wait_for_seconds
from citadelle.lab.load import cluster_checks
from citadelle.machines import data_volumes
from citadelle.shared.data_paths import DATA, PGDATA
from tests.resilience._scene import until

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


def test_replica_that_waits_for_a_transaction(scene):
    """A restarted replica accepts no session until a transaction with 100 savepoints ends."""
    since = datetime.now(UTC)
    with scene.savepoints() as batch:
        pid = f"pid {batch.info.backend_pid}"
        assert pid in scene.task("roll", "--node", scene.remote, "--wait", "1", code=2)
        scene.sql(scene.primary, "CHECKPOINT")
        assert cluster_checks.replication_problems(scene.cluster) == []
        containers.stop(scene, scene.remote)
        containers.revive(scene)
        scene.wait_problem(pid)
        wait_for_seconds(repair.STUCK_SECONDS + 30, "Patience du moniteur")

        assert pid in scene.task("roll", code=2)
    scene.wait_healthy()
    assert "réparation :" not in scene.log(scene.remote, since)


def test_file_that_the_primary_cannot_read(scene):
    """Neither a copy nor a rewind may begin, and each message names the file."""
    since, file = datetime.now(UTC), f"{PGDATA}/notes.bak"
    data_volumes.run_on_node(scene.cluster, scene.standby, f"umask 077; echo root > {file}")
    try:
        containers.kill(scene, scene.primary)
        scene.wait_promoted(scene.standby)
        containers.revive(scene)
        until(lambda: "notes.bak" in scene.log(scene.primary, since), "pg_rewind refusé")

        assert "notes.bak" in scene.task("node.rebuild", scene.remote, "--yes", code=2)
        assert scene.sql(scene.remote, "TABLE public.kept") == "1"
        assert "ne peut pas lire notes.bak" in scene.task("backup", code=2)
        assert "ne peut pas lire notes.bak" in scene.task("status", code=1)
    finally:
        data_volumes.run_on_node(scene.cluster, scene.standby, f"rm {file}")
    scene.wait_healthy()
    scene.task("backup")
    assert "created using" not in scene.log(scene.primary, since)


def test_vacuum_full_that_queues_for_a_catalog(scene):
    """The VACUUM FULL is cancelled, and the transaction that it waited for commits."""
    with connect.connection(scene.cluster, "rw") as client, client.transaction():
        client.execute("SELECT count(*) FROM pg_roles")
        with pytest.raises(CitadelleError, match="canceling statement"):
            scene.sql(scene.primary, "VACUUM FULL")
        client.execute("INSERT INTO kept VALUES (2)")
        named = f"pg_authid derrière la transaction du pid {client.info.backend_pid}"
        until(lambda: named in " ".join(scene.status()["warnings"]), named)

    assert (scene.status()["leader"], scene.rows()) == (scene.primary, [1, 2])


def test_catalog_that_stays_locked(scene):
    """The lock is reported, and its holder finishes without a failover."""
    hold = "BEGIN; LOCK pg_authid; SELECT pg_sleep(35); COMMIT"
    with ThreadPoolExecutor() as pool:
        held = pool.submit(scene.sql, scene.primary, hold)
        scene.wait_problem("tient pg_authid")
        held.result()

    assert scene.status()["leader"] == scene.primary


def test_synchronous_standby_that_opens_no_session(scene):
    """The standby still streams, but must stop being synchronous until it is repaired."""
    node = scene.standby
    data_volumes.run_on_node(scene.cluster, node, f": > {PGDATA}/global/pg_filenode.map")

    until(lambda: node not in etcd.read_keys(scene.cluster).complete, "Plus synchrone")
    said = scene.task("status", code=1)
    assert ("pg_filenode.map" in said, "aucun nœud" in said) == (True, True)

    def repaired_under_writes():
        scene.write("UPDATE kept SET n = 1")
        return node in etcd.read_keys(scene.cluster).complete

    until(repaired_under_writes, "Réparé")
    scene.wait_healthy()
    assert scene.sql(node, "TABLE public.kept") == "1"
    assert etcd.read_keys(scene.cluster).complete == [scene.primary, node]


@pytest.mark.variant
def test_damaged_etcd_member(scene):
    """`status` quotes the member's own error, and `doctor` gives the command that repairs it."""
    node = scene.etcd_followers[0]
    containers.stop(scene, node)
    damage = "dd if=/dev/urandom bs=4096 count=4 conv=notrunc"
    data_volumes.run_on_node(scene.cluster, node, f"{damage} of={DATA}/etcd/member/snap/db")
    engine.cli.docker("start", scene.container(node))

    scene.wait_problem(f"{node} ne démarre pas (")
    assert f"invoke node.rebuild {node}" in scene.task("doctor")
    scene.task("node.rebuild", node, "--yes")


def test_expiring_roles_and_filled_unlogged_tables_are_announced(scene):
    soon = scene.sql(scene.primary, "SELECT now() + interval '3 days'")
    scene.sql(scene.primary, f"CREATE ROLE interne LOGIN VALID UNTIL '{soon}'")
    scene.sql(scene.primary, "CREATE ROLE parti LOGIN VALID UNTIL '2020-01-01'")
    scene.write('CREATE UNLOGGED TABLE "Été" AS SELECT 1; CREATE UNLOGGED TABLE sans_ligne ()')
    try:
        doctor, plan = scene.task("doctor"), scene.task("switchover", "--plan")
        roll = executor.prepare(scene.cluster, Scope(force=True))
    finally:
        scene.sql(scene.primary, "DROP ROLE interne, parti")
        scene.write('DROP TABLE "Été", sans_ligne')

    assert ("interne expire le" in doctor, "parti a expiré" in doctor) == (True, True)
    for said in (plan, roll.of(Kind.SWITCHOVER)[0].effect):
        assert ('public."Été"' in said, "sans_ligne" in said) == (True, False)
        assert "--discard-unlogged" in said


def test_planned_operations_empty_no_unlogged_table_without_their_option(scene):
    primary, secrets = scene.primary, scene.cluster.home.env_file.read_bytes()
    scene.write("CREATE UNLOGGED TABLE cache AS SELECT 1")
    try:
        for words in (
            ["switchover"],
            ["roll"],
            ["restart", primary],
            ["rotate", "--passwords"],
            ["rotate", "--authority", "rest"],
            ["drill.node"],
        ):
            said = scene.task(*words, "--yes", code=2)
            assert "public.cache" in said
            assert "--discard-unlogged" in said
        assert scene.sql(primary, "SELECT count(*) FROM public.cache") == "1"
        assert scene.cluster.home.env_file.read_bytes() == secrets
        assert not executor.prepare(scene.cluster).actions

        scene.task("roll", "--node", primary, "--yes", "--discard-unlogged")
        assert Patroni(scene.cluster).require_leader() != primary
    finally:
        scene.write("DROP TABLE cache")

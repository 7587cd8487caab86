"""Test which nodes receive and keep sessions while WAL replay is held back."""

import re
import shlex
import time
from contextlib import ExitStack, contextmanager

import psycopg
import pytest

from citadelle.clients import connect, etcd
from citadelle.clients.haproxy import Routing, reads_from
from citadelle.lab.faults import containers, partitions, processes
from citadelle.lab.faults.catalogue import stalls
from citadelle.lab.faults.run import wait_for_seconds
from tests.resilience._scene import until

pytestmark = pytest.mark.disruptive
WAL = "SELECT pg_logical_emit_message(true, 'essai', repeat('x', 40 << 20))"


@contextmanager
def replay_frozen(scene):
    """Suspend WAL replay on the synchronous standby during the block."""
    startup = scene.container(scene.standby), "^postgres: .*: startup "
    processes.each(*startup, "kill", "-STOP")
    try:
        yield
    finally:
        processes.each(*startup, "kill", "-CONT", needed=False)


def wait_drained(scene):
    """Wait until no load balancer sends new sessions to the standby."""
    until(lambda: not reads_from(Routing(scene.cluster).routes(), scene.standby), "Réplica écarté")


def test_lagging_replica_keeps_its_sessions_and_gets_no_new_one(scene):
    here = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'rapport'"
    named = connect.parameters(scene.cluster, "ro") | {"application_name": "rapport"}
    with psycopg.connect(**named) as report, replay_frozen(scene):
        assert scene.sql(scene.standby, here) == "1"
        scene.sql(scene.primary, WAL)
        wait_drained(scene)

        # Wait longer than the `fall` checks after which HAProxy marks a server down.
        report.execute("SELECT pg_sleep(12)")
        with psycopg.connect(**named):
            assert (scene.sql(scene.standby, here), scene.sql(scene.remote, here)) == ("1", "1")


@contextmanager
def autovacuum_frozen(scene):
    """Keep autovacuum from writing on the primary during the block."""
    launcher = scene.container(scene.primary), "^postgres: .*: autovacuum launcher"
    processes.each(*launcher, "kill", "-STOP")
    try:
        yield
    finally:
        processes.each(*launcher, "kill", "-CONT", needed=False)


def rows_read(reader):
    """Return how many rows a session sees; None if it has been cut."""
    try:
        return reader.execute("SELECT count(*) FROM kept", prepare=False).fetchone()[0]
    except psycopg.OperationalError:
        return None


@pytest.mark.slow
@pytest.mark.usefixtures("remote_may_be_synchronous")
def test_replica_without_its_stream_serves_only_until_the_primary_writes(scene):
    """The remote standby becomes synchronous meanwhile, so Patroni and the monitor both write."""
    cluster, node = scene.cluster, scene.standby
    with autovacuum_frozen(scene), ExitStack() as stack:
        direct = stack.enter_context(connect.connection(cluster, "ro"))
        pooled = stack.enter_context(connect.connection(cluster, "pooled_ro"))
        # The primary dates a write to within half a second.
        wait_for_seconds(3, "Dernières écritures")
        stack.callback(partitions.heal, scene)
        partitions.apply(scene, scene.primary, partitions.towards(cluster.topology, node))
        until(lambda: scene.remote in etcd.read_keys(cluster).complete, "Réplica distant synchrone")
        wait_for_seconds(30, "Cluster au repos")
        assert (rows_read(direct), rows_read(pooled)) == (1, 1)

        scene.write("INSERT INTO kept VALUES (2)")
        written_at = time.monotonic()
        until(lambda: 1 not in (rows_read(direct), rows_read(pooled)), "Lecteurs partis")
        assert time.monotonic() - written_at < 30
        wait_drained(scene)
        for service in ("ro", "pooled_ro"):
            with connect.connection(cluster, service) as reader:
                assert rows_read(reader) == 2
        scene.wait_problem(f"{node} ne sert plus de lectures")

    until(lambda: reads_from(Routing(cluster).routes(), node), "Réplica de retour")


def test_no_client_reaches_a_node_in_recovery(scene):
    """The node holds the lock, and Patroni answers 200, before its promotion has ended."""
    with replay_frozen(scene):
        containers.kill(scene, *containers.pod(scene.primary))
        until(
            lambda: etcd.read_keys(scene.cluster).texts.get("leader") == scene.standby,
            "Verrou pris",
        )
        # Let several health checks run. The monitor would end a session that waited on the node.
        wait_for_seconds(4, "Contrôles de santé")

        with pytest.raises(psycopg.OperationalError):
            connect.connection(scene.cluster, "rw").close()
    assert scene.rows() == [1]


def test_reader_does_not_prevent_a_switchover(scene):
    """`--plan` only reports the lag, since it must not end the reader's query."""
    stalls.hold_replay(scene)
    scene.sql(scene.primary, WAL)
    wait_drained(scene)
    until(lambda: any((m["lag_seconds"] or 0) > 5 for m in scene.status()["members"]), "Retard")

    assert "en retard" in scene.task("switchover", "--plan", code=2)
    scene.task("switchover")

    assert scene.status()["leader"] == scene.standby


def test_stalled_reader_is_named_and_the_advice_frees_replay(scene):
    def warnings():
        return [one for one in scene.status()["warnings"] if "rejeu du WAL est bloqué" in one]

    stalls.stall_copy(scene)
    until(warnings, "Rejeu bloqué")
    [warning] = warnings()
    assert warning.startswith(scene.standby)
    assert "[local] COPY" in warning

    scene.task(*shlex.split(re.search("« invoke (.+) »", warning)[1]))

    until(lambda: not warnings(), "Rejeu repris")
    assert "ProcSignalBarrier" not in scene.sql(scene.standby, stalls.WAITS)

"""Test that clients get in by every endpoint, and that `status` says so when they do not."""

import time
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta

import pytest

from citadelle.clients import connect, engine, pgbouncer
from citadelle.deploy import delivery, images
from citadelle.lab.faults import partitions, processes
from citadelle.model.topology.certificate_specs import certificates
from citadelle.pki import store
from citadelle.pki.policy import Validity
from tests.probes import minted
from tests.resilience._scene import until

pytestmark = pytest.mark.disruptive
BLOCKED = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'relation'"
CLIENTS = 6
# HAProxy's checks fill the gateway's count of connections in less time than this.
LOSS_SECONDS = 40


def send(stack, scene, service, query):
    """Send a query without waiting for its result; the client leaves when the stack closes."""
    client = stack.enter_context(closing(connect.connection(scene.cluster, service)))
    client.pgconn.send_query(query.encode())


@pytest.mark.parametrize("service", ["rw", "ro", "pooled", "pooled_ro", "pooled_session"])
def test_backend_ends_when_its_client_has_gone(scene, service):
    """Clients that give up and reconnect would take the connections of every application."""
    nodes = [scene.standby, scene.remote] if service.endswith("ro") else [scene.primary]
    locked = "SELECT count(*) FROM pg_locks WHERE relation = 'public.kept'::regclass AND granted"

    def blocked():
        return sum(int(scene.sql(node, BLOCKED)) for node in nodes)

    with closing(connect.connection(scene.cluster, "rw")) as holder:
        holder.execute("BEGIN; LOCK kept")
        scene.write(connect.WRITE)  # this commit flushes the lock's WAL record to the standbys
        until(lambda: all(scene.sql(node, locked) == "1" for node in nodes), "Verrou")
        with ExitStack() as clients:
            for _ in range(CLIENTS):
                send(clients, scene, service, "SELECT FROM kept")
            until(lambda: blocked() == CLIENTS, "Clients en attente")

        until(lambda: blocked() == 0, "Sessions terminées")


@pytest.mark.parametrize("service", ["rw", "pooled"])
def test_commit_waits_for_its_standby_after_its_client_has_gone(scene, service):
    """Other sessions would otherwise read a row that a failover can lose."""
    state = "SELECT count(*), (SELECT count(*) FROM public.kept) FROM pg_stat_activity "
    state += "WHERE wait_event = 'SyncRep' AND query LIKE 'INSERT INTO kept%'"
    senders = scene.container(scene.primary), "^postgres: .* walsender", "kill"
    processes.each(*senders, "-STOP")
    try:
        with ExitStack() as client:
            send(client, scene, service, "INSERT INTO kept VALUES (2)")
            until(lambda: scene.sql(scene.primary, state) == "1|1", "Commit en attente")

        assert scene.sql(scene.primary, f"SELECT pg_sleep(1.5); {state}").strip() == "1|1"
    finally:
        processes.each(*senders, "-CONT", needed=False)
    until(lambda: scene.rows() == [1, 2], "Commit terminé")


@pytest.mark.slow
def test_haproxy_serves_again_after_the_primarys_replies_were_lost(scene):
    """The gateway must not go on counting the attempts that it could not answer."""
    point = next(one for one in scene.cluster.topology.endpoints if one.service == "rw")
    lost = partitions.towards(scene.cluster.topology, point.node)
    partitions.apply(scene, scene.primary, lost)
    try:
        time.sleep(LOSS_SECONDS)
        assert connect.attempt(scene.cluster, "rw", at=point)
    finally:
        partitions.heal(scene)
    healed = time.monotonic()

    until(lambda: not connect.attempt(scene.cluster, "rw", at=point), "Écriture")

    print(f"écritures servies après {time.monotonic() - healed:.1f} s")
    # The kernel's defaults keep an attempt for one or two minutes.
    shown = "cat /proc/sys/net/netfilter/nf_conntrack_tcp_timeout_syn_*"
    assert engine.execute(scene.container(scene.primary), "sh", "-c", shown).split() == ["5", "5"]


def test_status_reports_a_pooler_whose_certificate_has_expired(scene):
    """The workstation's own files are valid, so that only a handshake can tell."""
    cluster, home = scene.cluster, scene.cluster.home
    pooler = cluster.pgbouncer[0]
    specs = certificates(cluster.topology)
    spec = next(one for one in specs if (one.container, one.plane) == (pooler, "server"))
    valid = store.read(home, spec.plane, spec.name).pair
    now = datetime.now(UTC)
    past = Validity(now - timedelta(days=2), now - timedelta(days=1))
    consumers = [one for one in cluster.topology.containers if one.name == pooler]

    def install(pair):
        store.write(home, spec.plane, spec.name, pair)
        try:
            delivery.deliver(cluster, images.name(cluster.topology, "pod"), consumers)
        finally:
            store.write(home, spec.plane, spec.name, valid)
        pgbouncer.send_locally(cluster.topology, pooler, "RELOAD")

    install(minted.leaf(spec, minted.authority(home, spec.plane), past))
    try:
        output = scene.task("status", code=1)
        assert f"{pooler} : un client n'entre pas" in output
        assert "invoke certs.renew" in output
    finally:
        install(valid)
    scene.task("status")
    # The plan has no record of the reloads above, and `db.add` refuses while one is pending.
    scene.task("up")


def test_new_primary_knows_its_dead_rows(scene):
    """PostgreSQL does not replicate the counters on which autovacuum and `doctor` rely."""
    dead = "SELECT pg_stat_get_dead_tuples('public.bloated'::regclass)"
    scene.write(
        "CREATE TABLE bloated WITH (autovacuum_enabled = off) AS "
        "SELECT generate_series(1, 200000) AS n"
    )
    try:
        scene.write("DELETE FROM bloated WHERE n % 4 <> 0")

        scene.task("switchover", "--to", scene.standby)

        until(lambda: int(scene.sql(scene.standby, dead)) == 150_000, "Lignes mortes")
        assert "public.bloated" in scene.task("doctor")
    finally:
        scene.write("DROP TABLE bloated")

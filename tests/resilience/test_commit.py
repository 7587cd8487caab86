"""Test that a commit is acknowledged only once a standby has it, even if it is interrupted."""

from concurrent.futures import ThreadPoolExecutor, wait

import psycopg
import pytest

from citadelle.clients import connect, etcd
from citadelle.clients.patroni import Patroni
from citadelle.deploy import images
from citadelle.lab.faults import containers, processes
from tests.confined import Confined
from tests.resilience._scene import until

pytestmark = pytest.mark.disruptive
WAITING = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND pid = {}"
# This script starts a separate server, and runs each statement while its standby is absent.
ALONE = r"""
export PGDATA=/tmp/data PGHOST=/tmp
initdb --no-sync > /dev/null
pg_ctl start -s -l /tmp/log -o "-k /tmp -c max_prepared_transactions=2 \
  -c shared_preload_libraries=announce"
sql() { psql -XAtq -c "$@"; }
standby() {
  sql "ALTER SYSTEM SET synchronous_standby_names = '$1'"
  pg_ctl reload -s
  until [ "$(sql 'SHOW synchronous_standby_names')" = "$1" ]; do :; done
  sql CHECKPOINT  # its process tells the others
}
waiting="FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
sql "CREATE TABLE t (n int)"
for statement; do
  standby absent
  sql "$statement" 2>&1 &
  until [ "$(sql "SELECT pg_cancel_backend(pid) $waiting")" ]; do :; done
  sql "SELECT pg_sleep(0.3), pg_cancel_backend(pid), pg_sleep(0.3) $waiting" > /dev/null
  sql "SELECT count(*), (SELECT count(*) FROM t) $waiting"
  standby ""
  wait $!
done
sql "SET statement_timeout = 50; SELECT pg_sleep(60)" 2>&1 || sql "SELECT count(*) FROM t"
"""
# This one prints, for each consumer and each list of standbys, its name and its state.
CONSUMERS = r"""
export PGDATA=/tmp/data PGHOST=/tmp
initdb --no-sync > /dev/null
pg_ctl start -s -l /tmp/log -o "-k /tmp -c wal_level=logical -c shared_preload_libraries=announce"
sql() { psql -XAtq -c "$@"; }
senders="FROM pg_stat_replication WHERE flush_lsn IS NOT NULL"
sql "SELECT FROM pg_create_logical_replication_slot('s', 'test_decoding')" > /dev/null
mkdir /tmp/wal
PGAPPNAME=PG2 pg_recvlogical -d postgres -S s --start -F 1 -s 1 -f /tmp/changes &
pg_receivewal --synchronous -D /tmp/wal &
until [ "$(sql "SELECT count(*) $senders")" = 2 ]; do sleep 0.1; done
for names in '*' 'pg2, pg_receivewal'; do
  sql "ALTER SYSTEM SET synchronous_standby_names = '$names'"
  pg_ctl reload -s
  until [ "$(sql 'SHOW synchronous_standby_names')" = "$names" ]; do :; done
  sql CHECKPOINT
  timeout 3 psql -XAtqc "SELECT pg_logical_emit_message(true, 'a', 'b')" || echo waits
  sql "SELECT application_name, sync_state $senders ORDER BY 1"
done
mkdir /tmp/node
PGAPPNAME=pg2 pg_receivewal --synchronous -D /tmp/node &
sql "SELECT FROM pg_logical_emit_message(true, 'a', 'b')" > /dev/null
echo acknowledged
"""


@pytest.mark.essential
@pytest.mark.ci
def test_only_a_node_counts_as_the_second_copy(arena):
    """Patroni writes `*` when it has no candidate, and a consumer chooses its own name."""
    server = Confined(images.name(arena.topology, "pg"), options=["--tmpfs=/tmp"])

    said = server.run("sh", "-euc", CONSUMERS, seconds=120)

    unacknowledged = ["waits", "PG2 (logical)|async", "pg_receivewal|async"]
    assert said.splitlines() == [*unacknowledged, *unacknowledged, "acknowledged"]


@pytest.mark.essential
@pytest.mark.ci
def test_every_kind_of_commit_outlasts_a_cancel(arena):
    """A cancelled commit keeps waiting with its row invisible, then succeeds without a warning.

    An ordinary query can still be cancelled.
    """
    server = Confined(images.name(arena.topology, "pg"), options=["--tmpfs=/tmp"])
    statements = (
        "INSERT INTO t VALUES (1)",
        "BEGIN; INSERT INTO t VALUES (2); PREPARE TRANSACTION 'x'",
        "COMMIT PREPARED 'x'",
        "DO $$ BEGIN INSERT INTO t VALUES (3); COMMIT; END $$",
    )

    said = server.run("sh", "-euc", ALONE, "sh", *statements, seconds=120)

    cancelled = "ERROR:  canceling statement due to statement timeout"
    assert said.splitlines() == ["1|0", "1|1", "1|1", "1|2", cancelled, "3"]


def test_cancelled_commit_is_not_acknowledged_then_lost(scene):
    """A driver cancels a commit while the walsenders are stalled, and the primary then dies."""
    with connect.connection(scene.cluster, "rw") as rw, ThreadPoolExecutor() as pool:
        waiting = WAITING.format(rw.info.backend_pid)
        processes.each(scene.container(scene.primary), "^postgres: .* walsender", "kill", "-STOP")
        try:
            insert = pool.submit(rw.execute, "INSERT INTO kept VALUES (2)")
            until(lambda: scene.sql(scene.primary, waiting) == "1", "Commit en attente")
            rw.cancel_safe()
            wait([insert], timeout=2)
        finally:
            containers.kill(scene, *containers.pod(scene.primary))

        assert isinstance(insert.exception(), psycopg.OperationalError)
    assert scene.rows() == [1]


@pytest.mark.slow
def test_commit_waits_for_any_replica(scene):
    """The remote replica is enough. With no replica, commits wait until `up` brings one back."""
    containers.kill(scene, scene.standby)
    until(lambda: etcd.read_keys(scene.cluster).complete == [scene.primary], "Réplica rayé")
    scene.write("INSERT INTO kept VALUES (2)")
    containers.kill(scene, scene.remote)
    with ThreadPoolExecutor() as pool:
        insert = pool.submit(scene.write, "INSERT INTO kept VALUES (3)")
        try:
            scene.wait_problem("les écritures attendent")
            scene.wait_alert("EcrituresEnAttente")
            assert "Rien n'a été changé" in scene.task("db.add", "attente", code=2)
            absent = f"{scene.standby},{scene.remote}"
            assert "Rien n'a été changé" in scene.task("up", "--without", absent, code=2)
            assert not insert.done()
            scene.task("up")
        finally:
            containers.revive(scene)
        insert.result()

    assert scene.rows() == [1, 2, 3]


@pytest.mark.slow
def test_primary_goes_on_alone_on_request_until_a_standby_is_back(scene):
    def is_strict():
        return Patroni(scene.cluster).configuration(scene.primary)["synchronous_mode_strict"]

    containers.kill(scene, scene.standby, scene.remote)
    scene.go_alone()
    scene.write("INSERT INTO kept VALUES (2)")
    assert "n'ont qu'une copie" in " ".join(scene.status()["warnings"])

    containers.revive(scene)

    until(is_strict, "Mode strict rétabli")

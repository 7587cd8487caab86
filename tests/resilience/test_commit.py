"""Test that a commit is acknowledged only once a standby has it, even if it is interrupted."""

from concurrent.futures import ThreadPoolExecutor, wait

import psycopg
import pytest

from citadelle.apply import dynamic_config
from citadelle.clients import connect, etcd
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
def test_strict_mode_waits_for_any_replica(scene):
    """The remote replica is enough. With no replica, commits wait until one is back."""
    cluster = scene.cluster
    dynamic_config.ensure_dynamic_configuration(cluster.with_settings(synchronous_strict="oui"))
    try:
        containers.kill(scene, scene.standby)
        until(lambda: etcd.read_keys(cluster).complete == [scene.primary], "Réplica rayé")
        scene.write("INSERT INTO kept VALUES (2)")
        containers.kill(scene, scene.remote)
        with ThreadPoolExecutor() as pool:
            insert = pool.submit(scene.write, "INSERT INTO kept VALUES (3)")
            acknowledged, _ = wait([insert], timeout=cluster.settings.patroni_ttl + 5)
            containers.revive(scene)
            insert.result()
    finally:
        dynamic_config.ensure_dynamic_configuration(cluster)

    assert (acknowledged, scene.rows()) == (set(), [1, 2, 3])

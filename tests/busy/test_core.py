"""Failover, reload, rolling change, PITR and site loss, in turn on one busy cluster."""

from dataclasses import replace
from datetime import timedelta
from zoneinfo import ZoneInfo

import pytest

from citadelle.apply.components import reload
from citadelle.apply.plan import planner
from citadelle.backup import repository
from citadelle.clients import connect
from citadelle.clients.patroni import Patroni
from citadelle.lab.faults import drills, run
from citadelle.lab.faults.catalogue import named
from citadelle.lab.faults.fault import REBUILD_SECONDS, FaultContext
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from tests.busy._operations import (
    asserted_by_the_test,
    client_report,
    operation,
    shown,
    starts,
    succeed,
)
from tests.operator import change_env

pytestmark = pytest.mark.disruptive


@pytest.mark.essential
def test_failover(under_load):
    """The primary is killed just after a write burst, while transactions and a report run."""
    (kill,) = named("pod-tue")

    # The old primary needs crash recovery and pg_rewind before it rejoins, under load.
    outcome = under_load(replace(kill, deadline_seconds=REBUILD_SECONDS))

    assert outcome.failures() == []
    for kind in ("transaction", "listen"):
        assert client_report(outcome, kind).errors, "its session was on the killed primary"
    assert (client_report(outcome, "transaction").lost, client_report(outcome, "bulk").lost) == (
        0,
        0,
    )


@pytest.mark.slow
def test_reload_cuts_nobody(mixed, under_load):
    """The test changes a reloadable setting and rotates every leaf certificate."""
    cluster, said = mixed.cluster, []

    def change(_context):
        change_env(cluster.home, PG_SETTINGS="work_mem = '9 MB'")
        said.append(succeed(cluster, "up"))
        succeed(cluster, "rotate", "--certificates")

    before = starts(cluster)
    outcome = under_load(operation("reload", change, asserted_by_the_test))

    assert outcome.failures() == []
    assert starts(cluster) == before
    assert [client.errors for client in outcome.mixed.clients if client.errors] == []
    assert (outcome.pooled.errors, outcome.direct.errors) == ({}, {})
    assert shown(cluster, "work_mem") == {"9MB"}
    assert "work_mem = 9MB" in said[0]
    assert [
        p for c in cluster.topology.containers if (p := reload.outdated_listener(cluster, c))
    ] == []


def test_rolling_change(mixed, under_load):
    """A setting that needs a restart reaches every node, although transactions overlap."""
    cluster = mixed.cluster

    def change(_context):
        change_env(cluster.home, PG_SETTINGS="wal_buffers=6MB")
        succeed(cluster, "up")

    outcome = under_load(operation("up", change, asserted_by_the_test))

    assert outcome.failures() == []
    assert outcome.pooled.errors == client_report(outcome, "transaction").errors == {}
    assert shown(cluster, "wal_buffers") == {"6MB"}
    assert planner.make(Cluster.load(cluster.home)).actions == []


@pytest.mark.essential
def test_point_in_time_restore(mixed):
    """The in-place restore replays the WAL and the timelines that the tests above produced."""
    cluster = mixed.cluster
    with connect.connection(cluster, "rw") as rw:
        rw.execute("CREATE TABLE stays AS SELECT generate_series(1, 1000) AS n")
        (now,) = rw.execute("SELECT date_trunc('second', clock_timestamp())").fetchone()
        target = now + timedelta(seconds=1)
        rw.execute("SELECT pg_sleep_until(%s)", [target + timedelta(seconds=0.1)])
        rw.execute("INSERT INTO stays VALUES (1001)")
        rw.execute("DROP TABLE stays")
    typed = f"{target.astimezone(ZoneInfo(cluster.settings.time_zone)):%Y-%m-%d %H:%M:%S}"
    sentence = f"revenir au {repository.format_time(target, cluster.settings)}\n"

    succeed(cluster, "restore", "--to", typed, stdin=sentence)
    succeed(cluster, "restore.forget", "--yes")

    for service in ("ro", "rw"):
        with connect.connection(cluster, service) as client:
            assert client.execute("SELECT count(*), max(n) FROM stays").fetchone() == (1000, 1000)
    with connect.connection(cluster, "rw") as rw:
        rw.execute("DROP TABLE stays")
    assert status.observe(cluster).problems() == []
    # The parameters used for recovery must not remain in force.
    assert planner.make(Cluster.load(cluster.home)).actions == []


def test_site_lost_then_back(mixed):
    """`dr.promote` loses no more than it announced; `dr.failback` loses nothing."""
    cluster = Cluster.load(mixed.cluster.home)
    outcome = run.once(drills.SITE, FaultContext(cluster), run.instruments(cluster))

    assert (outcome.failures(), outcome.noise()) == ([], [])
    assert not cluster.topology.is_remote(Patroni(cluster).require_leader())

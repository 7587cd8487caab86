"""What destroys or saves data, one after the other on one cluster."""

from dataclasses import replace
from datetime import timedelta
from zoneinfo import ZoneInfo

import pytest

from citadelle.backup import repository
from citadelle.clients import connect, postgres
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from citadelle.prove.chaos import drills, run
from citadelle.prove.chaos.catalogue import named
from citadelle.prove.chaos.fault import REBUILD_SECONDS, Field
from tests.busy._operations import COMMAND_SECONDS, felt, operation, succeed
from tests.operator import change_env, invoke
from tests.resilience._clients import served_during

pytestmark = pytest.mark.disruptive


def test_failover(under_load):
    """The primary is killed just after a burst, transactions and a report under way."""
    (kill,) = named("pod-tue")

    # Crash recovery and pg_rewind come first, under load.
    outcome = under_load(replace(kill, deadline_seconds=REBUILD_SECONDS))

    assert outcome.failures() == []
    for kind in ("transaction", "listen"):
        assert felt(outcome, kind).errors, "its session was on the killed primary"
    assert (felt(outcome, "transaction").lost, felt(outcome, "bulk").lost) == (0, 0)


class TestRollingChange:
    """A setting that needs a restart, applied node by node."""

    @pytest.fixture(scope="class")
    @staticmethod
    def rolled(mixed, under_load):
        """The verdict, and how `roll` ended."""
        home, ended = mixed.cluster.home, []

        def roll(_field):
            change_env(home, PG_SETTINGS="wal_buffers=6MB")
            ended.append(invoke(home, "roll", "--pending", seconds=COMMAND_SECONDS))
            print(ended[0].stdout, ended[0].stderr)

        return under_load(operation("roll", roll)), ended[0]

    def test_verdict(self, rolled):
        """Whether it ends or gives up, no pooled transaction fails."""
        outcome, done = rolled

        assert outcome.failures() == []
        assert "de retour, cluster sain" in done.stdout, done.stderr
        assert outcome.pooled.errors == felt(outcome, "transaction").errors == {}

    @pytest.mark.xfail(raises=AssertionError, reason="la bascule renonce si une transaction dure")
    def test_it_ends(self, rolled):
        """The primary too gets the change."""
        assert rolled[1].returncode == 0, rolled[1].stderr

    @pytest.mark.usefixtures("rolled")
    def test_it_resumes_under_short_transactions(self, mixed):
        """The value is then in force on every node."""
        cluster = mixed.cluster
        seen = served_during(cluster, COMMAND_SECONDS, "roll", "--pending")

        assert seen.done.returncode == 0, seen.done.stdout + seen.done.stderr
        assert (seen.writers.problems(), seen.writers.errors) == ([], ())
        for node in cluster.pg:
            assert postgres.run_sql(cluster.topology, node, "SHOW wal_buffers") == "6MB\n"


def test_point_in_time_restore(mixed):
    """In place, through the WAL and the timelines of the tests above: exactly the rows of then."""
    cluster = mixed.cluster
    with connect.connection(cluster, "rw") as rw:
        rw.execute("CREATE TABLE stays AS SELECT generate_series(1, 1000) AS n")
        (now,) = rw.execute("SELECT date_trunc('second', clock_timestamp())").fetchone()
        target = now + timedelta(seconds=1)
        rw.execute("SELECT pg_sleep_until(%s)", [target + timedelta(seconds=0.1)])
        rw.execute("INSERT INTO stays VALUES (1001)")
        rw.execute("DROP TABLE stays")
    typed = f"{target.astimezone(ZoneInfo(cluster.settings.time_zone)):%Y-%m-%d %H:%M:%S}"
    sentence = f"revenir au {repository.shown(target, cluster.settings)}\n"

    succeed(cluster, "restore", "--to", typed, stdin=sentence)
    succeed(cluster, "restore.forget", "--yes")

    for service in ("ro", "rw"):
        with connect.connection(cluster, service) as client:
            assert client.execute("SELECT count(*), max(n) FROM stays").fetchone() == (1000, 1000)
    with connect.connection(cluster, "rw") as rw:
        rw.execute("DROP TABLE stays")
    assert status.observe(cluster).problems() == []


def test_site_lost_then_back(mixed):
    """`dr.promote` loses no more than it announced; `dr.failback` loses nothing."""
    cluster = Cluster.load(mixed.cluster.home)
    outcome = run.once(drills.SITE, Field(cluster), run.instruments(cluster))

    assert (outcome.failures(), outcome.noise()) == ([], [])
    assert not cluster.topology.is_remote(Patroni(cluster).require_leader())

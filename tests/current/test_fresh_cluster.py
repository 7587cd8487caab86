"""Test a cluster that is created on the newest major version, and not upgraded to it."""

import os

import psycopg
import pytest

from citadelle.base.progress import Steps
from citadelle.base.workspace import DISPOSABLE_VARIABLE
from citadelle.clients import connect
from citadelle.clients.patroni import Patroni
from citadelle.lab import restore_drill
from citadelle.model.cluster import Cluster
from citadelle.model.settings.majors import NEWEST
from tests.arena import SHORT_DRILLS, raised
from tests.operator import invoke
from tests.probes import cancel

pytestmark = pytest.mark.own_cluster

POOLED = ("pooled", "pooled_ro")
VARIABLES = {"PG_MAJOR": NEWEST, **SHORT_DRILLS}


@pytest.fixture(scope="module")
def fresh(home):
    """Start a cluster, unless the disposable one under test already has this version."""
    suits = os.environ.get(DISPOSABLE_VARIABLE) and Cluster.load(home).settings.pg_major == NEWEST
    with raised("newest", **({} if suits else VARIABLES)) as cluster:
        yield cluster


@pytest.mark.parametrize("service", ["rw", "ro", *POOLED, "pooled_session"])
def test_endpoint_serves_the_newest_version(fresh, service):
    with connect.connection(fresh, service) as session:
        assert session.execute("SHOW server_version").fetchone()[0].startswith(f"{NEWEST}.")


@pytest.mark.parametrize(("protocol", "number"), [("3.0", 30000), ("3.2", 30002)])
@pytest.mark.parametrize(
    ("service", "way"),
    [("ro", "clear"), *((service, way) for service in ("rw", *POOLED) for way in cancel.WAYS)],
)
def test_statement_is_cancelled(fresh, service, way, protocol, number):
    """PgBouncer negotiates 3.0, whose 16 bytes are all that docker/pod/cancels.py forwards."""
    parameters = connect.parameters(fresh, service) | {"max_protocol_version": protocol}
    with psycopg.connect(**parameters, autocommit=True) as session:
        assert cancel.outcome(session, cancel.WAYS[way]) == cancel.CANCELLED
        assert session.pgconn.full_protocol_version == (30000 if service in POOLED else number)


def test_backup_is_restored(fresh):
    assert restore_drill.run(fresh, Steps()).problems == []


def test_pooled_client_keeps_its_settings_through_a_switchover(fresh):
    before = Patroni(fresh).leader()
    with connect.connection(fresh, "pooled") as session:
        session.execute("SET search_path = clinic")
        session.execute("SET lock_timeout = '7s'")
        done = invoke(fresh.home, "switchover")
        assert done.returncode == 0, done.stdout + done.stderr
        session.execute("SELECT pg_current_xact_id()")
        read = "SELECT current_setting('search_path'), current_setting('lock_timeout')"
        assert session.execute(read).fetchone() == ("clinic", "7s")
    assert Patroni(fresh).require_leader() != before

"""Test TLS 1.2 for old clients: enabled by reload, with strong suites, never between components."""

import psycopg
import pytest

from citadelle.apply.plan import planner
from citadelle.audit.controls import CONTROLS
from citadelle.audit.reads import fresh
from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from tests.operator import change_env, invoke

OLD = {"ssl_min_protocol_version": "TLSv1.2", "ssl_max_protocol_version": "TLSv1.2"}
VERSION = "SELECT version FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
AUDITED = ("TL-01", "TL-02", "TL-10", "PG-10", "PB-01", "PB-02", "HA-03")
SERVICES = ("rw", "ro", "pooled")


def choose(arena, minimum):
    """Set CLIENT_TLS_MIN, check that applying it needs no restart, and return the cluster."""
    change_env(arena.home, CLIENT_TLS_MIN=minimum)
    cluster = Cluster.load(arena.home)
    online = planner.make(cluster).online
    done = invoke(arena.home, "up")
    assert done.returncode == 0, done.stdout + done.stderr
    assert online
    return cluster


def old_client(cluster, service):
    """Connect with TLS 1.2 only, and return the version that PostgreSQL sees."""
    with psycopg.connect(**connect.parameters(cluster, service) | OLD) as connection:
        return connection.execute(VERSION).fetchone()[0]


def audit(cluster):
    """Return what the controls on TLS find."""
    return {c.identifier: c.check(fresh(cluster)) for c in CONTROLS if c.identifier in AUDITED}


@pytest.fixture
def lowered(arena):
    """The cluster with TLS 1.2 allowed, until the teardown."""
    try:
        yield choose(arena, "1.2")
    finally:
        choose(arena, "1.3")


def test_old_clients_enter(arena, lowered):
    """PgBouncer still uses 1.3 to PostgreSQL. The audit fails if .env does not allow 1.2."""
    versions = [old_client(lowered, service) for service in SERVICES]
    found = audit(lowered)

    assert versions == ["TLSv1.2", "TLSv1.2", "TLSv1.3"]
    assert {name: one.seen for name, one in found.items() if not one.ok} == {}
    assert "CLIENT_TLS_MIN=1.2" in found["TL-10"].seen
    assert {name for name, one in audit(arena).items() if not one.ok} == {"TL-02", "PG-10", "PB-01"}


@pytest.mark.parametrize("service", SERVICES)
def test_old_clients_are_refused_again(arena, service):
    with pytest.raises(psycopg.OperationalError, match="protocol version"):
        old_client(arena, service)

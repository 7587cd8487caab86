"""Test a cluster without transaction pooling, whose PostgreSQL starts without LD_PRELOAD."""

import pytest
from psycopg_pool import ConnectionPool

from citadelle.apply.components import readiness
from citadelle.audit.controls import CONTROLS
from citadelle.audit.reads import fresh
from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from tests.operator import change_env, invoke


def choose(arena, choice):
    """Set TRANSACTION_POOLING, run `up`, and return the reloaded cluster."""
    change_env(arena.home, TRANSACTION_POOLING=choice)
    done = invoke(arena.home, "up")
    assert done.returncode == 0, done.stdout + done.stderr
    return Cluster.load(arena.home)


def audited(cluster):
    """Return what PB-09 finds."""
    return next(one for one in CONTROLS if one.identifier == "PB-09").check(fresh(cluster))


@pytest.fixture
def sessions_only(arena):
    """The cluster without transaction pooling, which the teardown turns on again."""
    try:
        yield choose(arena, "non")
    finally:
        found = audited(choose(arena, "oui"))
    assert found.ok, found.seen


def test_every_address_works_through_a_switchover(sessions_only):
    """The audit also checks on each PostgreSQL that the hook is not loaded."""
    found = audited(sessions_only)
    assert (found.ok, "sans LD_PRELOAD" in found.seen) == (True, True), found.seen
    readiness.wait_settled(sessions_only)
    place, check = connect.parameters(sessions_only, "pooled"), ConnectionPool.check_connection
    with ConnectionPool(kwargs=place, min_size=2, check=check, open=False) as pool:
        for task in ("switchover", "status"):
            with pool.connection() as client:
                client.execute(connect.WRITE)
            done = invoke(sessions_only.home, task)
            assert done.returncode == 0, done.stdout + done.stderr
            readiness.wait_settled(sessions_only)
    connect.round_trip(sessions_only)

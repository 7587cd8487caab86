"""Test that PgBouncer uses its own datacentre's load balancer, or another when that one is down."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass

import psycopg
import pytest

from citadelle.base.progress import wait_until
from citadelle.clients import connect, pgbouncer
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.result import Result
from citadelle.lab.load.run import running
from citadelle.model.cluster import Cluster
from tests.laboratory import HAPROXY, PGBOUNCER
from tests.multidc._sites import Sites, answered_last, steady
from tests.probes import frontends

# More transactions at once than a pool at rest keeps open, so that it opens new connections.
CLIENTS = 12
# Where connections go is the question here, not how soon.
PATIENT_SECONDS = 60
# A dead load balancer costs each its request in flight.
THREADS = 4
# nftables.conf asks a load balancer that did not answer again after ten seconds.
BACK_SECONDS = 20.0
PAIRS = tuple(zip(PGBOUNCER, HAPROXY, strict=True))


def came(arena: Cluster, balancer: str) -> int:
    """Return how many connections of poolers a load balancer has taken since it started."""
    return frontends.total(arena.topology, balancer, "stot", "rw_pool", "ro_pool")


def open_many(arena: Cluster, pooler: str) -> None:
    """Have one pooler serve many transactions at once, on connections that it opens for them."""
    point = arena.topology.endpoint("pooled", pooler)
    here = {"host": point.host, "port": str(point.port)}
    with ExitStack() as stack:
        for _ in range(CLIENTS):
            parameters = connect.parameters(arena, "pooled") | here
            parameters["connect_timeout"] = PATIENT_SECONDS
            client = stack.enter_context(psycopg.connect(**parameters))
            client.execute("SELECT 1")


def reconnect(arena: Cluster, pooler: str) -> None:
    """Have a pooler close its connections to PostgreSQL: what it has is what it opens now."""
    with pgbouncer.closing_console(arena, pooler) as console:
        console.execute(b"RECONNECT")


def shares(arena: Cluster, pooler: str) -> dict[str, int]:
    """Return how many connections each load balancer gets from a pooler that opens many."""
    before = {balancer: came(arena, balancer) for balancer in HAPROXY}
    reconnect(arena, pooler)
    open_many(arena, pooler)
    return {balancer: came(arena, balancer) - before[balancer] for balancer in HAPROXY}


@pytest.mark.parametrize(("pooler", "own"), PAIRS)
def test_own_load_balancer_takes_all(arena: Cluster, pooler: str, own: str) -> None:
    """Through the other one, each request would cross the link twice."""
    found = shares(arena, pooler)

    assert found.pop(own) >= CLIENTS
    assert set(found.values()) == {0}


@dataclass(frozen=True)
class Survived:
    """The load during which a load balancer died, and the means to bring it back."""

    result: Result
    sites: Sites


@pytest.fixture(scope="module")
def survived(arena: Cluster) -> Iterator[Survived]:
    """A load through the first pooler, whose own load balancer dies."""
    sites = Sites(arena)
    try:
        with running(arena, LoadPlan(threads=THREADS)) as load:
            steady(3)
            sites.kill(HAPROXY[0])
            steady(8)
        yield Survived(load.result, sites)
    finally:
        sites.revive()


@pytest.mark.disruptive
def test_writes_go_on(survived: Survived) -> None:
    """Through the other load balancer, while the own one is still dead."""
    assert answered_last(survived.result) > 0


@pytest.mark.disruptive
def test_only_requests_in_flight_fail(survived: Survived) -> None:
    """One for each client at most; nothing acknowledged is lost."""
    verdict = survived.result.verdict
    assert survived.result.error_count <= THREADS
    assert (verdict.problem, verdict.lost, verdict.phantom) == ("", 0, 0)


@pytest.mark.disruptive
def test_own_load_balancer_is_taken_again(survived: Survived, arena: Cluster) -> None:
    """Once it is back, new connections are its own."""
    survived.sites.revive()

    def elsewhere() -> str | None:
        found = shares(arena, PGBOUNCER[0])
        return None if found[HAPROXY[1]] == 0 < found[HAPROXY[0]] else f"{found}"

    wait_until(elsewhere, f"Retour à {HAPROXY[0]}", BACK_SECONDS)

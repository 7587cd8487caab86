"""Test that PgBouncer uses its own datacentre's load balancer, or another when that one is down."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass

import psycopg
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import connect, pgbouncer
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.result import Result
from citadelle.lab.load.run import running
from citadelle.model.cluster import Cluster
from tests.laboratory import HAPROXY, PGBOUNCER
from tests.multidc._sites import Sites, answered_last, steady
from tests.probes import frontends

# This exceeds the connections that an idle pool keeps, so the pooler must open new ones.
CLIENTS = 12
# These tests check where connections go, and not how fast they open.
PATIENT_SECONDS = 60
# Each thread loses its request in flight when the load balancer dies.
THREADS = 4
# nftables.conf asks a load balancer that did not answer again after ten seconds.
BACK_SECONDS = 20.0
PAIRS = tuple(zip(PGBOUNCER, HAPROXY, strict=True))


def pooler_connections(arena: Cluster, balancer: str) -> int:
    """Return how many connections of poolers a load balancer has taken since it started."""
    # The frontends also count the empty probes of docker/pgbouncer/balancer.py.
    return frontends.total(arena.topology, balancer, "stot", "rw_pool", "ro_pool", side="BACKEND")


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
    """Make a pooler close its server connections, so that the next ones are new."""
    with pgbouncer.closing_console(arena, pooler) as console:
        console.execute(b"RECONNECT")


def shares(arena: Cluster, pooler: str) -> dict[str, int]:
    """Return how many connections each load balancer gets from a pooler that opens many."""
    before = {balancer: pooler_connections(arena, balancer) for balancer in HAPROXY}
    reconnect(arena, pooler)
    open_many(arena, pooler)
    return {
        balancer: pooler_connections(arena, balancer) - before[balancer] for balancer in HAPROXY
    }


@pytest.mark.parametrize(("pooler", "own"), PAIRS)
def test_own_load_balancer_takes_all(arena: Cluster, pooler: str, own: str) -> None:
    """Through the other load balancer, each request would cross the link twice."""
    found = shares(arena, pooler)

    assert found.pop(own) >= CLIENTS
    assert set(found.values()) == {0}


@dataclass(frozen=True)
class Survived:
    """The result of a load during which a load balancer died, and the sites to restart it."""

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
    """The pooler uses the other load balancer while its own is down."""
    assert answered_last(survived.result) > 0


@pytest.mark.disruptive
def test_only_requests_in_flight_fail(survived: Survived) -> None:
    """Each client gets at most one error, and no acknowledged write is lost."""
    verdict = survived.result.verdict
    assert survived.result.error_count <= THREADS
    assert (verdict.problem, verdict.lost, verdict.phantom) == ("", 0, 0)


@pytest.mark.disruptive
def test_own_load_balancer_is_used_again_once_it_is_back(
    survived: Survived, arena: Cluster
) -> None:
    survived.sites.revive()

    def elsewhere() -> str | None:
        found = shares(arena, PGBOUNCER[0])
        return None if found[HAPROXY[1]] == 0 < found[HAPROXY[0]] else f"{found}"

    wait_until(elsewhere, f"Retour à {HAPROXY[0]}", BACK_SECONDS)

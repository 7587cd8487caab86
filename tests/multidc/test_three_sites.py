"""Test automatic failover when the preferred of three sites, each with one etcd member, is lost."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from citadelle.lab.faults import containers
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.result import Result
from citadelle.lab.load.run import running
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from tests.arena import raised
from tests.laboratory import PG
from tests.multidc._sites import Sites, answered_last, steady, wait_primary

# This is the layout of docs/failover.md.
THREE = {
    "datacenters": ["dc1", "remote", "temoin"],
    "etcd1": {"datacenter": "dc1"},
    "etcd2": {"datacenter": "remote"},
    "etcd3": {"datacenter": "temoin"},
}
# The remote node is left without a replica, so in strict mode its commits would wait for one.
VARIABLES = {"REMOTE_REPLICATION": "synchrone", "SYNCHRONOUS_STRICT": "non"}

pytestmark = [pytest.mark.disruptive, pytest.mark.slow, pytest.mark.own_cluster]


@dataclass(frozen=True)
class Loss:
    """What was seen while the preferred datacentre was lost under load."""

    promotable: set[str]
    result: Result


@pytest.fixture(scope="module")
def loss() -> Iterator[Loss]:
    """Every container of the preferred datacentre dies at once, while clients write."""
    with raised("temoin", THREE, **VARIABLES) as arena:
        sites = Sites(arena)
        sites.wait_synchronous(*(node for node in PG if node != sites.field.primary))
        seen = status.observe(arena)
        promotable = {m.name for m in seen.members if seen.promotable_without_loss(m)}
        with running(arena, LoadPlan(threads=4)) as load:
            steady(3)
            sites.kill(*preferred(arena))
            wait_primary(sites, sites.remote)
            steady(10)
        yield Loss(promotable, load.result)


def preferred(arena: Cluster) -> list[str]:
    """Return the containers of the preferred datacentre."""
    here = arena.topology.preferred_datacenter
    return [
        name
        for name in containers.order(arena.topology)
        if arena.topology.datacenter(name.removesuffix("-gw")) == here
    ]


def test_status_showed_the_remote_as_promotable_without_loss(loss: Loss) -> None:
    assert "pg3" in loss.promotable


def test_writes_go_on(loss: Loss) -> None:
    """Once the lease has expired, writes use the other site's pooler and load balancer."""
    assert answered_last(loss.result) > 0


def test_nothing_is_lost(loss: Loss) -> None:
    """Every acknowledged write had waited for the remote."""
    assert loss.result.writes > 0
    assert (loss.result.verdict.problem, loss.result.verdict.lost) == ("", 0)
    assert loss.result.verdict.phantom == 0

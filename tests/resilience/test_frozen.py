"""Test that a frozen pod serves again as soon as it is unfrozen."""

from __future__ import annotations

import time

import pytest

from citadelle.apply.components import readiness
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.haproxy import READ_ONLY, Routing
from citadelle.model.cluster import Cluster

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

# The load balancers, failover candidates and monitoring keep sending health checks. In this time,
# they overflow HAProxy's default backlog of 200.
FROZEN_SECONDS = 90
AWAKE_SECONDS = 10


def overflows(cluster: Cluster, node: str) -> int:
    """Return how many connections a pod has dropped because a listen queue was full."""
    text = engine.execute(cluster.topology.container(f"{node}-net"), "cat", "/proc/net/netstat")
    names, values = (line.split() for line in text.splitlines()[:2])
    return int(values[names.index("ListenOverflows")])


def test_no_health_check_is_dropped(arena: Cluster) -> None:
    """Each dropped check would count against its load balancer for two more minutes."""
    readiness.wait_settled(arena)
    node = arena.pg[-1]
    gateway, before = arena.topology.container(f"{node}-gw"), overflows(arena, node)
    engine.cli.docker("pause", gateway)
    try:
        time.sleep(FROZEN_SECONDS)  # the health checks need time to accumulate
    finally:
        engine.cli.docker("unpause", gateway)

    assert overflows(arena, node) == before
    wait_until(lambda: _unseen(arena, node), f"{node} réveillé", AWAKE_SECONDS)


def _unseen(cluster: Cluster, node: str) -> str | None:
    """Return the load balancers that send no reads to the node, if there are any."""
    routes = Routing(cluster).routes()
    return ", ".join(b for b, served in routes.items() if node not in served[READ_ONLY]) or None

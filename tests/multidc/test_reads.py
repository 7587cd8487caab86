"""Test read routing on 5001: local replicas first, no lagging one, the primary if .env allows."""

from __future__ import annotations

import pytest

from citadelle.lab.faults import processes
from citadelle.model.cluster import Cluster
from tests.laboratory import HAPROXY
from tests.multidc._sites import Sites, with_env

# This is 1.5 times the limit of config/haproxy/haproxy.cfg.j2 (`/replica?lag=16MB`), in 1 KiB rows.
TOO_LATE_ROWS = 24 * 1024
# The test stops the replay process, because Patroni would undo an SQL pause at its next loop.
REPLAY = "^postgres: .*: startup "
# With this many connections, a round robin over all the replicas would be noticed.
CONNECTIONS = 6


@pytest.mark.parametrize("balancer", HAPROXY)
def test_reads_stay_in_the_datacentre(arena: Cluster, balancer: str) -> None:
    """No read may cross the link while a local replica is available."""
    sites = Sites(arena)
    near = set(arena.topology.reads_first(balancer)) - {sites.field.primary}

    assert {sites.reader(balancer) for _ in range(CONNECTIONS)} == near


@pytest.mark.disruptive
def test_late_replica_does_not_serve(arena: Cluster) -> None:
    """A local replica that is too far behind is worse than a fresh one far away."""
    sites = Sites(arena)
    standby = sites.field.standby
    container = sites.field.container(standby)
    processes.each(container, REPLAY, "kill", "-STOP")
    try:
        sites.write(TOO_LATE_ROWS)
        sites.wait_reader("haproxy1", sites.remote)
    finally:
        processes.each(container, REPLAY, "kill", "-CONT")
    sites.wait_reader("haproxy1", standby)


@pytest.mark.slow
@pytest.mark.disruptive
@pytest.mark.parametrize(("word", "opens"), [("jamais", False), ("secours", True)])
def test_last_resort(arena: Cluster, word: str, *, opens: bool) -> None:
    """Without any replica, 5001 closes, or leads to the primary when .env accepts that load."""
    with with_env(arena, HAPROXY_RO_PRIMARY=word) as now:
        sites = Sites(now)
        primary, standby = sites.field.primary, sites.field.standby
        sites.kill(standby, sites.remote)
        try:
            sites.wait_reader("haproxy1", primary if opens else None)
            sites.wait_reader("haproxy2", primary if opens else None)
        finally:
            sites.revive()
        sites.wait_reader("haproxy1", standby)

"""Test that an `asynchrone` remote replica is never synchronous nor promoted automatically."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from citadelle.base.waiting import wait_until
from citadelle.model.cluster import Cluster
from tests.multidc._sites import Sites
from tests.probes import https

# After the lease expires, an election takes one Patroni loop and a promotion. This allows three
# times as long.
ELECTION_SECONDS = 10.0

pytestmark = pytest.mark.disruptive


@pytest.fixture(scope="module")
def without_standby(arena: Cluster) -> Iterator[Sites]:
    """The cluster after its local standby is killed. The teardown restarts every node."""
    sites = Sites(arena)
    assert not arena.topology.is_remote(sites.field.primary)
    sites.kill(sites.field.standby)
    try:
        sites.wait_synchronous()
        yield sites
    finally:
        sites.revive()


@pytest.fixture(scope="module")
def without_primary(without_standby: Sites) -> Sites:
    """The same cluster after the primary is killed too, while etcd keeps its quorum."""
    without_standby.write()
    without_standby.kill(without_standby.field.primary)
    return without_standby


def test_remote_is_not_made_synchronous(without_standby: Sites) -> None:
    """It gives each commit a second copy, but does not become a candidate for promotion."""
    without_standby.write()
    assert without_standby.synchronous() == set()
    assert without_standby.members()[without_standby.remote].role == "replica"


def test_reads_go_to_the_other_site(without_standby: Sites) -> None:
    """No replica is left in the load balancer's own datacentre."""
    without_standby.wait_reader("haproxy1", without_standby.remote)


def test_remote_is_not_promoted(without_primary: Sites) -> None:
    """The remote replica may have every commit, but the cluster has no way to know that."""
    end = time.monotonic() + without_primary.arena.settings.patroni_ttl + ELECTION_SECONDS

    def over() -> str | None:
        leader = without_primary.patroni.leader()
        assert leader is None, f"{leader} promu"
        return None if time.monotonic() > end else "bail en cours"

    wait_until(over, "Fin du bail", 2 * ELECTION_SECONDS + end - time.monotonic())

    # Check that the replica is running, since a dead one would not be promoted either.
    said = without_primary.patroni.request(
        without_primary.remote, "GET", "/patroni", seconds=https.SECONDS
    ).json()
    assert (said["state"], said["role"]) == ("running", "replica")

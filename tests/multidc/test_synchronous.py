"""Test how REMOTE_REPLICATION decides which standbys a commit waits for and which takes over."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.model.cluster import Cluster
from tests.laboratory import PG
from tests.multidc._sites import Sites, wait_primary, with_env
from tests.operator import invoke

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


@pytest.fixture(scope="module")
def secours(arena: Cluster) -> Iterator[Sites]:
    """The cluster with a remote replica that is synchronous only when no local standby is up."""
    with with_env(arena, REMOTE_REPLICATION="secours") as now:
        sites = Sites(now)
        here = {node for node in PG if node != sites.remote}
        sites.wait_synchronous(*(here - {sites.field.primary}))
        yield sites


@pytest.fixture(scope="module")
def synchrone(arena: Cluster) -> Iterator[Sites]:
    """The cluster with a remote replica for which every commit waits."""
    with with_env(arena, REMOTE_REPLICATION="synchrone") as now:
        yield Sites(now)


def test_remote_is_synchronous_only_while_the_local_standby_is_down(secours: Sites) -> None:
    standby = secours.field.standby
    assert standby != secours.remote
    secours.kill(standby)
    try:
        secours.wait_synchronous(secours.remote)
    finally:
        secours.revive()
    secours.wait_synchronous(standby)


def test_synchronous_remote_takes_over(secours: Sites) -> None:
    """It has every acknowledged write, so the cluster survives losing both local nodes in turn."""
    primary, standby = secours.field.primary, secours.field.standby
    secours.kill(standby)
    try:
        secours.wait_synchronous(secours.remote)
        secours.kill(primary)
        wait_primary(secours, secours.remote)
    finally:
        secours.revive()
        done = invoke(secours.arena.home, "switchover", "--to", *secours.synchronous())
        assert done.returncode == 0, done.stdout + done.stderr


def test_local_and_remote_standbys_are_both_synchronous(synchrone: Sites) -> None:
    [standby] = {n for n in PG if not synchrone.arena.topology.is_remote(n)} - {
        synchrone.field.primary
    }
    synchrone.wait_synchronous(standby, synchrone.remote)


def test_preferred_datacentre_takes_over_first(synchrone: Sites) -> None:
    """Both standbys have every acknowledged write, so their priorities decide."""
    [standby] = synchrone.synchronous() - {synchrone.remote}
    synchrone.kill(synchrone.field.primary)
    try:
        wait_primary(synchrone, standby)
    finally:
        synchrone.revive()

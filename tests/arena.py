"""Provide a dedicated cluster for the tests that stop, disconnect or kill its nodes."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from citadelle.apply.components import readiness
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import DISPOSABLE_VARIABLE, home
from citadelle.lab import sandbox
from citadelle.model.cluster import Cluster
from citadelle.observe import status

# A restore drill writes for twice this delay. The cluster of `nox -s verify` has the same.
SHORT_DRILLS = {"BACKUP_ARCHIVE_SECONDS": "20"}


def _wait_steady(cluster):
    """Wait for three healthy Patroni loops, since etcd may hold a stale state after a fault."""
    since = time.monotonic()

    def unsteady():
        nonlocal since
        if problems := status.health(cluster).problems():
            since = time.monotonic()
        lasted = time.monotonic() - since > 3 * cluster.settings.patroni_loop_wait
        return None if lasted else str(problems)

    wait_until(unsteady, "Cluster stable", readiness.REPLICAS_SECONDS)


@contextmanager
def raised(
    purpose: str, places: Mapping[str, object] | None = None, /, **variables: str
) -> Iterator[Cluster]:
    """Start a cluster with these variables and this placement, and always remove it.

    If neither is given, apart from SHORT_DRILLS, and the cluster under test is disposable, as the
    one that `nox -s verify` creates is, that cluster is used and left running.
    """
    is_ordinary = not places and variables in ({}, SHORT_DRILLS)
    if is_ordinary and os.environ.get(DISPOSABLE_VARIABLE):
        shared = Cluster.load(home())
        _wait_steady(shared)
        yield shared
        return
    cluster = sandbox.prepare(purpose, places, **variables)
    try:
        sandbox.start(cluster)
        yield cluster
    finally:
        sandbox.remove(cluster.home)

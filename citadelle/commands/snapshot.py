"""Gather what `invoke status` shows. The servers work while the later modules are imported."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import TYPE_CHECKING

from citadelle.clients import engine
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.finding import Code, coded
from citadelle.observe import drift

if TYPE_CHECKING:
    from citadelle.observe.snapshot import Status


def take(cluster: Cluster) -> Status:
    """Return the cluster's state, with its pending changes and its unfinished operations."""
    looked = containers.observe(cluster)
    with ThreadPoolExecutor(3) as pool:
        changed = pool.submit(drift.of_running, cluster, looked)
        from citadelle.observe import status

        observing = pool.submit(status.health, cluster, looked)
        from citadelle.apply.plan import planner

        health = observing.result()
        # Most queries go to the primary.
        with engine.reusing(cluster.topology.container(node) for node in [health.leader] if node):
            pending = pool.submit(planner.pending, cluster, health)
            operations = pool.submit(status.operations_in_progress, cluster, health)
            seen = status.observe(cluster, health, changed)
            notes, by_sql = pending.result()
            unfinished = operations.result()
    diagnosed = [*seen.diagnosed, *coded(Code.PENDING_CHANGES, notes)]
    return replace(seen, diagnosed=diagnosed, catalog_drift=by_sql, operations=unfinished)

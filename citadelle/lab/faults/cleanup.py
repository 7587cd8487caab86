"""Undo whatever any fault may have left, for example after the task itself was killed.

No state of that run is needed: each step inspects every node, and leaves healthy ones alone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from citadelle.base.errors import CitadelleError
from citadelle.lab.faults import containers, partitions
from citadelle.lab.faults.catalogue import etcd, pressure, stalls, storage
from citadelle.lab.faults.fault import FaultContext
from citadelle.model.cluster import Cluster


def undo_all(cluster: Cluster) -> list[str]:
    """Heal networks, resume or start containers, rejoin etcd members, and lift disk limits.

    It goes on after a failure, and returns the failures in French.
    """
    problems = []
    for undo, context in _steps(cluster):
        try:
            undo(context)
        except CitadelleError as error:
            problems.append(str(error))
    return problems


def _steps(cluster: Cluster) -> Iterator[tuple[Callable[[FaultContext], None], FaultContext]]:
    """Yield each undo function with a context for one target, in dependency order."""
    for node in cluster.topology.nodes:
        context = FaultContext(cluster)
        context.cut = {node}
        yield partitions.heal, context
    for name in containers.order(cluster.topology):
        context = FaultContext(cluster)
        context.touched, context.frozen = {name}, {name} & set(cluster.pg)
        yield containers.revive, context
    for node in cluster.etcd:
        context = FaultContext(cluster)
        context.wiped = {node}
        yield etcd.rejoin, context
    for node in cluster.pg:
        context = FaultContext(cluster)
        context.limited, context.touched = {node}, {node}
        yield stalls.unblock, context
        yield storage.free, context
    yield pressure.stop_busy_loops, FaultContext(cluster)

"""Everything that any fault may have done, undone: after a crash of the task itself.

Nothing is remembered from the run that died: each repair looks everywhere, and leaves alone
what is as it should be.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from citadelle.base.errors import CitadelleError
from citadelle.lab.faults import containers, cuts
from citadelle.lab.faults.catalogue import etcd, pressure, stalls, storage
from citadelle.lab.faults.fault import FaultContext
from citadelle.model.cluster import Cluster


def everything(cluster: Cluster) -> list[str]:
    """Heal networks, wake or start containers, bring etcd's members back, free the disks.

    Goes on past what fails, and returns it in French; empty when all is undone.
    """
    problems = []
    for undo, context in _places(cluster):
        try:
            undo(context)
        except CitadelleError as error:
            problems.append(str(error))
    return problems


def _places(cluster: Cluster) -> Iterator[tuple[Callable[[FaultContext], None], FaultContext]]:
    """Yield each undoing with one place to look at, in an order that lets the next succeed."""
    for node in cluster.topology.nodes:
        context = FaultContext(cluster)
        context.cut = {node}
        yield cuts.heal, context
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
    yield pressure.calm, FaultContext(cluster)

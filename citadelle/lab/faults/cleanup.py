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
    for undo, field in _places(cluster):
        try:
            undo(field)
        except CitadelleError as error:
            problems.append(str(error))
    return problems


def _places(cluster: Cluster) -> Iterator[tuple[Callable[[FaultContext], None], FaultContext]]:
    """Yield each undoing with one place to look at, in an order that lets the next succeed."""
    for node in cluster.topology.nodes:
        field = FaultContext(cluster)
        field.cut = {node}
        yield cuts.heal, field
    for name in containers.order(cluster.topology):
        field = FaultContext(cluster)
        field.touched, field.frozen = {name}, {name} & set(cluster.pg)
        yield containers.revive, field
    for node in cluster.etcd:
        field = FaultContext(cluster)
        field.wiped = {node}
        yield etcd.rejoin, field
    for node in cluster.pg:
        field = FaultContext(cluster)
        field.limited, field.touched = {node}, {node}
        yield stalls.unblock, field
        yield storage.free, field
    yield pressure.calm, FaultContext(cluster)

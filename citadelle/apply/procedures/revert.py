"""Undo, at the operator's request, what was changed by hand (`invoke up --revert-drift`)."""

from __future__ import annotations

from citadelle.apply.components import reload
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain
from citadelle.clients.patroni import Patroni
from citadelle.databases import drift as catalog_drift
from citadelle.model.cluster import Cluster
from citadelle.model.drift import Drift, Repair
from citadelle.observe import drift
from citadelle.observe.drift import poolers, proxies


def run(cluster: Cluster, steps: Steps) -> bool:
    """Undo the drift of what runs, and check the result; return whether there was a primary."""
    with steps.step("Écarts annulés"):
        done = _runtime(cluster)
        if leader := Patroni(cluster).leader():
            undone = catalog_drift.undo(cluster.topology, leader, [Repair.ON_REQUEST])
            done += undone
            if undone:  # the poolers' open connections have the former settings
                reload.reconnect(cluster)
    for change in done:
        line = f"  {change.title} : {change.found} → {change.declared}"
        console.print(plain(line), soft_wrap=True, highlight=False)
    return leader is not None


def _runtime(cluster: Cluster) -> list[Drift]:
    def revertible() -> list[Drift]:
        changes = drift.runtime(cluster.topology).drift
        return [change for change in changes if change.repair is Repair.ON_REQUEST]

    changes = revertible()
    if not changes:
        return []
    # One command may undo several changes, and is sent only once.
    by_command = {(change.name, change.undo): change for change in changes}
    for change in by_command.values():
        if change.kind == "haproxy":
            proxies.undo(cluster.topology, change)
        else:
            poolers.undo(cluster.topology, change)
    if left := revertible():
        nodes = sorted({change.name.removesuffix("-gw") for change in left})
        raise CitadelleError(
            f"Toujours en place : {' ; '.join(map(str, left))}. « invoke restart {nodes[0]} » "
            "rend à ce nœud sa configuration."
        )
    return changes

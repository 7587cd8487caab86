"""Undo, at the operator's request, what was changed by hand (`invoke up --revert-drift`)."""

from __future__ import annotations

from citadelle.apply import reload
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
            done += (undone := catalog_drift.undo(cluster.topology, leader, [Repair.ON_REQUEST]))
            if undone:  # the poolers' open connections have the former settings
                reload.reconnect(cluster)
    for one in done:
        line = f"  {one.title} : {one.found} → {one.declared}"
        console.print(plain(line), soft_wrap=True, highlight=False)
    return leader is not None


def _runtime(cluster: Cluster) -> list[Drift]:
    def revertible() -> list[Drift]:
        return [d for d in drift.runtime(cluster.topology).drift if d.repair is Repair.ON_REQUEST]

    found = revertible()
    for one in {(one.name, one.undo): one for one in found}.values():
        (proxies.undo if one.kind == "haproxy" else poolers.undo)(cluster.topology, one)
    if found and (left := revertible()):
        nodes = sorted({one.name.removesuffix("-gw") for one in left})
        raise CitadelleError(
            f"Toujours en place : {' ; '.join(map(str, left))}. « invoke restart {nodes[0]} » "
            "rend à ce nœud sa configuration."
        )
    return found

"""Report full disks.

The PostgreSQL nodes publish theirs in etcd (docker/monitor/space.py). Prometheus measures those of
the backup repository and of etcd.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator
from datetime import UTC, datetime
from typing import Any

from citadelle.backup.repository import format_time
from citadelle.base.errors import CitadelleError
from citadelle.clients.etcd import Keys
from citadelle.clients.prometheus import Prometheus
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.disk_layout import GAUGES, node_of
from citadelle.shared.etcd_keys import HEALTH

CONTENTS = {"data": "données", "wal": "WAL", "logs": "journaux"}
REMEDY = "agrandissez-le, ou faites-y de la place (docs/alertes.md#disquepresqueplein)"
# Lost records are reported for this long.
LOSS_SECONDS = 7 * 86400
NEARLY_FULL = "node_filesystem_avail_bytes / node_filesystem_size_bytes < 0.1"


def is_data_full(keys: Keys, node: str) -> bool:
    """Tell whether a node can no longer extend a table."""
    return "data" in _measures(keys, node).get("full", [])


def has_room(keys: Keys, node: str) -> bool:
    """Tell whether a node has enough free space to replace a primary whose disk is full."""
    return bool(_measures(keys, node).get("room"))


def problems(topology: Topology, keys: Keys) -> Iterator[str]:
    """Yield a message for each node that has a full disk."""
    for node in topology.pg:
        if contents := _contents(keys, node, "full"):
            yield f"le disque de {node} ({contents}) est plein : {REMEDY}"


def warnings(topology: Topology, keys: Keys) -> Iterator[str]:
    """Yield the disks that are nearly full, and the audit trails that a full one has cut."""
    for node in topology.pg:
        if contents := _contents(keys, node, "low"):
            yield f"le disque de {node} ({contents}) est plein à plus de 90 % : {REMEDY}"
        filled = _measures(keys, node).get("logs_filled", 0)
        if time.time() - filled < LOSS_SECONDS:
            when = format_time(datetime.fromtimestamp(filled, UTC), topology.settings)
            yield (
                f"{node} : le disque des journaux s'est rempli le {when}, et les enregistrements "
                "d'audit qui n'y tenaient plus sont perdus"
            )


def measured_warnings(cluster: Cluster, running: Collection[str]) -> list[str]:
    """Return the nearly full disks of the repository and of etcd, if the monitoring runs."""
    topology = cluster.topology
    monitor = next((node for node in topology.watch if node in running), None)
    if not monitor:
        return []
    try:
        rows = Prometheus(cluster, node=monitor).query(NEARLY_FULL)
    except CitadelleError:  # `status` must answer without it
        return [
            f"la place libre d'etcd et du dépôt n'a pas pu être vérifiée : {monitor} ne donne pas "
            "ses mesures (« invoke doctor »)"
        ]
    # A node also measures the dedicated disks of the etcd members of its machine.
    owners = {
        node_of(row["mountpoint"]) if row["mountpoint"].startswith(GAUGES) else row["instance"]
        for row in rows
    }
    return [
        f"le disque de {node} est plein à plus de 90 % : {REMEDY}"
        for node in (*topology.etcd, *topology.backup)
        if node in owners
    ]


def _measures(keys: Keys, node: str) -> dict[str, Any]:
    return dict(keys.json(HEALTH + node).get("disks", {}))


def _contents(keys: Keys, node: str, state: str) -> str:
    names = _measures(keys, node).get(state, [])
    return ", ".join(text for name, text in CONTENTS.items() if name in names)

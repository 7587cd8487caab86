"""Report the full disks that the PostgreSQL nodes publish in etcd (docker/monitor/space.py)."""

from __future__ import annotations

import time
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

from citadelle.backup.repository import format_time
from citadelle.clients.etcd import Keys
from citadelle.model.finding import Code, Finding
from citadelle.model.topology import Topology
from citadelle.shared import thresholds
from citadelle.shared.etcd_keys import HEALTH

CONTENTS = {"data": "données", "wal": "WAL", "logs": "journaux"}
REMEDY = "agrandissez-le, ou faites-y de la place (docs/alertes.md#disquepresqueplein)"
# Lost records are reported for this long.
LOSS_SECONDS = 7 * 86400
NEARLY_FULL = f"est plein à plus de {100 - thresholds.DISK_FREE_PERCENT.warning} %"


def is_data_full(keys: Keys, node: str) -> bool:
    """Tell whether a node can no longer extend a table."""
    return "data" in _measures(keys, node).get("full", [])


def has_room(keys: Keys, node: str) -> bool:
    """Tell whether a node has enough free space to replace a primary whose disk is full."""
    return bool(_measures(keys, node).get("room"))


def findings(topology: Topology, keys: Keys) -> Iterator[Finding]:
    """Yield the disks that are full or nearly, and the audit trails that a full one has cut."""
    for node in topology.pg:
        if contents := _contents(keys, node, "full"):
            text = f"le disque de {node} ({contents}) est plein"
            yield Finding(Code.FULL_DISK, text, node, remedy=REMEDY)
        if contents := _contents(keys, node, "low"):
            text = f"le disque de {node} ({contents}) {NEARLY_FULL}"
            yield Finding(Code.DISK_SPACE, text, node, remedy=REMEDY)
        filled = _measures(keys, node).get("logs_filled", 0)
        if time.time() - filled < LOSS_SECONDS:
            when = format_time(datetime.fromtimestamp(filled, UTC), topology.settings)
            text = (
                f"{node} : le disque des journaux s'est rempli le {when}, et les enregistrements "
                "d'audit qui n'y tenaient plus sont perdus"
            )
            yield Finding(Code.INCIDENT, text, node)


def _measures(keys: Keys, node: str) -> dict[str, Any]:
    return dict(keys.json(HEALTH + node).get("disks", {}))


def _contents(keys: Keys, node: str, state: str) -> str:
    names = _measures(keys, node).get(state, [])
    return ", ".join(text for name, text in CONTENTS.items() if name in names)

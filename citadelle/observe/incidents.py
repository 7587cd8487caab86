"""Report the last day's crashes and stalls, which docker/monitor/incidents.py records."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from citadelle.backup.repository import format_time
from citadelle.base.progress import printable
from citadelle.clients.etcd import Keys
from citadelle.model.finding import Code, Finding
from citadelle.model.topology import Topology

SHOWN_FOR = timedelta(days=1)


@dataclass(frozen=True)
class Incident:
    """When a node crashed or stalled, and what PostgreSQL logged about it."""

    time: datetime
    cause: str


def recent(keys: Keys, node: str, kind: str) -> Incident | None:
    """Return a node's last incident of a kind, ``crash`` or ``stall``, unless it is too old."""
    record = keys.json(f"incidents/{node}/{kind}")
    moment = datetime.fromtimestamp(record.get("time", 0), UTC)
    if datetime.now(UTC) - moment > SHOWN_FOR:
        return None
    return Incident(moment, printable(record["cause"]))


def findings(topology: Topology, keys: Keys) -> Iterator[Finding]:
    """Yield each node's recent crash recovery and the cause of its recent stall."""
    for node in topology.pg:
        advice = f"« invoke logs --node {node} »"
        if crash := recent(keys, node, "crash"):
            text = (
                f"{node} a rejoué son WAL après un crash, le "
                f"{format_time(crash.time, topology.settings)}, et ses sessions ont été coupées : "
                f"{crash.cause} ({advice})"
            )
            yield Finding(Code.INCIDENT, text, node)
        if stall := recent(keys, node, "stall"):
            text = (
                f"{node} s'est déclaré bloqué le {format_time(stall.time, topology.settings)} : "
                f"{stall.cause} ({advice})"
            )
            yield Finding(Code.INCIDENT, text, node)

"""Read the audit trail through the operator's command."""

from __future__ import annotations

from datetime import datetime

from citadelle.base.waiting import wait_until
from citadelle.model.cluster import Cluster
from citadelle.observe import trail
from citadelle.observe.trail import Event

# PostgreSQL's collector writes a line within milliseconds.
SECONDS = 20.0


def events(cluster: Cluster, since: datetime) -> list[Event]:
    """Return the events from ``since``."""
    return list(trail.Answer(cluster, trail.Question(since)).events())


def until(cluster: Cluster, since: datetime, last: str) -> tuple[Event, ...]:
    """Wait until the statement ``last`` is in the trail, and return the events from ``since``."""
    found: list[Event] = []

    def missing() -> str | None:
        found[:] = events(cluster, since)
        return None if any(act.text == last for act in found) else f"{len(found)} lignes"

    wait_until(missing, "Trace", SECONDS)
    return tuple(found)

"""Read which timeline is the cluster's (see docker/backup/repository/timelines.py)."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime

from citadelle.base.errors import CitadelleError
from citadelle.clients import pgbackrest
from citadelle.clients.repository_records import State
from citadelle.model.topology import Topology


@dataclass(frozen=True)
class Timelines:
    """The archived timelines. ``strays`` and ``rivals`` give the time of each one's last WAL.

    A stray never held the leader lock. Among rivals, it is unknown which one held it.
    """

    current: int
    # Each ancestor of the current timeline ends at this LSN.
    ends: dict[int, int]
    # The archived WAL of the current timeline ends at this LSN.
    lsn: int
    free: int
    strays: dict[int, datetime]
    rivals: dict[int, datetime]


def read(state: State) -> Timelines:
    """Parse the timelines of `keeper.py state`."""
    summary = state["timelines"]
    return Timelines(
        current=summary["current"],
        ends=dict(summary["ends"]),
        lsn=state["lsn"] or 0,
        free=summary["free"],
        strays=_dated(summary["strays"]),
        rivals=_dated(summary["rivals"]),
    )


def _dated(timelines: list[tuple[int, float]]) -> dict[int, datetime]:
    return {number: datetime.fromtimestamp(at, UTC) for number, at in timelines}


def observe(topology: Topology) -> Timelines | None:
    """Return the timelines, or None if there is no repository or it does not answer."""
    if not topology.backup:
        return None
    try:
        return read(pgbackrest.state(topology, 6 * pgbackrest.PROBE_SECONDS))
    except CitadelleError:
        return None

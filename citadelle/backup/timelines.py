"""Read which timeline is the cluster's (see docker/backup/repository/timelines.py)."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.clients import pgbackrest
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


def read(state: dict[str, Any]) -> Timelines | None:
    """Parse the timelines of `keeper.py state`. Return None if an earlier release omits them."""
    if not (found := state.get("timelines")):
        return None
    strays, rivals = (
        {number: datetime.fromtimestamp(at, UTC) for number, at in found[name]}
        for name in ("strays", "rivals")
    )
    return Timelines(
        found["current"], dict(found["ends"]), state["lsn"] or 0, found["free"], strays, rivals
    )


def observe(topology: Topology) -> Timelines | None:
    """Return the timelines, or None if there is no repository or it does not answer."""
    try:
        return (
            read(pgbackrest.state(topology, 6 * pgbackrest.PROBE_SECONDS))
            if topology.backup
            else None
        )
    except CitadelleError:
        return None

"""Which timeline is the cluster's, as the repository tells (docker/backup/timelines.py)."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.clients import pgbackrest
from citadelle.model.topology import Topology


@dataclass(frozen=True)
class Timelines:
    """``strays`` never held the leader lock; of ``rivals`` nobody knows. Each with its last WAL."""

    current: int
    # The LSN at which each of its ancestors ends.
    ends: dict[int, int]
    # Where its archived WAL ends.
    lsn: int
    free: int
    strays: dict[int, datetime]
    rivals: dict[int, datetime]


def read(state: dict[str, Any]) -> Timelines | None:
    """Return them from what `keeper.py state` says; an earlier release says nothing."""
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
    """Return them; None without a repository that answers."""
    try:
        return (
            read(pgbackrest.state(topology, 6 * pgbackrest.LOOK_SECONDS))
            if topology.backup
            else None
        )
    except CitadelleError:
        return None

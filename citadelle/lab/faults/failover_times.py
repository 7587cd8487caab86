"""Read the durations of a failover in the nodes' logs, which adds no load during the fault."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import NamedTuple

from citadelle.clients import engine
from citadelle.model.cluster import Cluster

LINE = re.compile(r"^(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d,\d{3}) [A-Z]+: (.*)", re.M)
# The failover agent logs this when it takes the leader lock (docker/failover).
TAKEN = " ; verrou pris"
# Patroni logs these when it empties the list of standbys in /sync, and when it fills it (ha.py).
EMPTIED = re.compile(
    r"promoted self to leader|Updating synchronous privilege temporarily .* to \[\]"
    r"|Inconsistent state between synchronous_standby_names = \[\]"
)
# A deposed primary announces its write, which then fails.
FAILED = re.compile(r"Updating synchronous privilege .*\n.*key updated by someone else\.")
FILLED = "Synchronous standby status assigned to"


class Times(NamedTuple):
    """The seconds until a fast failover, and the longest time without a synchronous standby.

    Each is None if it did not happen. So is the second when no synchronous standby has come back.
    """

    lock_taken: float | None = None
    without_standby: float | None = None


def read(cluster: Cluster, since: datetime) -> Times:
    """Return the times of the fault that struck at ``since``."""
    names = map(cluster.topology.container, cluster.pg)
    return parse((engine.logs(name, since.isoformat()) for name in names), since)


def parse(logs: Iterable[str], since: datetime) -> Times:
    """Return the times that the nodes' logs show."""
    taken, periods, emptied = [], [], None
    lines = (line for log in logs for line in LINE.findall(FAILED.sub("", log)))
    for stamp, text in sorted(lines):
        at = (datetime.fromisoformat(stamp).replace(tzinfo=UTC) - since).total_seconds()
        if TAKEN in text:
            taken.append(at)
        elif emptied is None:
            emptied = at if EMPTIED.match(text) else None
        elif text.startswith(FILLED):
            periods.append(at - emptied)
            emptied = None
    return Times(min(taken, default=None), max(periods, default=None) if emptied is None else None)

"""A replica that has replayed all it has and opens no session: Patroni would never promote it.

It restarted during a transaction of many savepoints, whose end its lost primary will never send.
"""

from __future__ import annotations

import json
import re
import time

from citadelle.apply.nodes import election
from citadelle.apply.nodes.election import ANSWER_SECONDS, STALLED_SECONDS, Position
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import wait_advancing
from citadelle.clients import dcs, engine, postgres
from citadelle.model.cluster import Cluster
from citadelle.recovery.dr import stopped_replica

ADVICE = "Voir « invoke logs » ; personne n'a été promu."
# At one segment for so long, replay has ended.
STILL_SECONDS = 8
SEGMENT = re.compile(r"startup (?:recovering|waiting for) [0-9A-F]{8}([0-9A-F]{16})")
# Read by docker/overrides/promotion.py.
CLOSED = "/run/patroni/promote-closed"


def is_closed(cluster: Cluster, node: str) -> bool:
    """Tell whether its PostgreSQL replays, and accepts no connection yet."""
    return "not yet accepting" in _refusal(cluster, node)


def _refusal(cluster: Cluster, node: str) -> str:
    try:
        postgres.run_sql(cluster.topology, node, "SELECT", seconds=ANSWER_SECONDS)
    except CitadelleError as error:
        return str(error)
    return ""


def position(cluster: Cluster, node: str) -> Position:
    """Return where a replica ends, open or not, once it has replayed all that it has."""
    first_seen: dict[str, float] = {}

    def replaying() -> str | None:
        if not _refusal(cluster, node):
            return None
        if not (
            found := SEGMENT.search(engine.containers.processes(cluster.topology.container(node)))
        ):
            return f"{node} démarre"
        still = time.monotonic() - first_seen.setdefault(found[1], time.monotonic())
        return None if still > STILL_SECONDS else f"{node} rejoue son WAL ({found[1]})"

    wait_advancing(replaying, "Rejeu du WAL", STALLED_SECONDS, ADVICE)
    if not is_closed(cluster, node):
        return election.positions(cluster, [node], ADVICE)[node]
    timeline, has = stopped_replica.read(cluster, node)
    return Position(timeline, has.received or 0)


def promote(cluster: Cluster, node: str) -> None:
    """If it is closed, have its Patroni promote it once the lock is free.

    Not by pg_ctl: Patroni demotes a server that opens as a primary in the middle of its cycle.
    """
    if is_closed(cluster, node):
        # Patroni's API refuses this order for a candidate that reports no position.
        dcs.put(cluster, "failover", json.dumps({"member": node}))
        engine.execute(cluster.topology.container(node), "touch", CLOSED)

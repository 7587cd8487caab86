"""Handle a replica that has replayed all its WAL but refuses connections.

Patroni would never promote it. It restarted during a transaction with many savepoints, whose end
the lost primary will never send.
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
# Replay is considered finished when it stays on one segment for this long.
STILL_SECONDS = 8
SEGMENT = re.compile(r"startup (?:recovering|waiting for) [0-9A-F]{8}([0-9A-F]{16})")
# docker/overrides/promotion.py reads this file.
PROMOTE_FLAG = "/run/patroni/promote-closed"


def refuses_connections(cluster: Cluster, node: str) -> bool:
    """Tell whether the node's PostgreSQL is in recovery and does not accept connections yet."""
    return "not yet accepting" in _connection_error(cluster, node)


def _connection_error(cluster: Cluster, node: str) -> str:
    try:
        postgres.run_sql(cluster.topology, node, "SELECT", seconds=ANSWER_SECONDS)
    except CitadelleError as error:
        return str(error)
    return ""


def final_position(cluster: Cluster, node: str) -> Position:
    """Wait until a replica has replayed all its WAL, then return its position."""
    first_seen: dict[str, float] = {}

    def replaying() -> str | None:
        if not _connection_error(cluster, node):
            return None
        if not (
            found := SEGMENT.search(engine.containers.processes(cluster.topology.container(node)))
        ):
            return f"{node} démarre"
        still = time.monotonic() - first_seen.setdefault(found[1], time.monotonic())
        return None if still > STILL_SECONDS else f"{node} rejoue son WAL ({found[1]})"

    wait_advancing(replaying, "Rejeu du WAL", STALLED_SECONDS, ADVICE)
    if not refuses_connections(cluster, node):
        return election.positions(cluster, [node], ADVICE)[node]
    timeline, progress = stopped_replica.read_data_files(cluster, node)
    return Position(timeline, progress.received or 0)


def force_promotion(cluster: Cluster, node: str) -> None:
    """If the node refuses connections, make Patroni promote it once the leader lock is free.

    pg_ctl is not used: Patroni demotes a server that becomes primary in the middle of its cycle.
    """
    if refuses_connections(cluster, node):
        # Patroni's API refuses to fail over to a candidate that reports no position.
        dcs.put_key(cluster, "failover", json.dumps({"member": node}))
        engine.execute(cluster.topology.container(node), "touch", PROMOTE_FLAG)

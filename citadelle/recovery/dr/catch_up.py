"""Before a forced promotion: replay the archived WAL of the cluster's branch."""

from __future__ import annotations

import json
import time

from citadelle.apply.nodes.election import Position
from citadelle.backup import timelines
from citadelle.base.numbers import size
from citadelle.base.progress import console
from citadelle.clients import dcs, engine
from citadelle.model.cluster import Cluster
from citadelle.recovery.dr import closed_replica

# Read by docker/monitor/fetch-wal.
FETCH, FAILED = "/run/patroni/fetch-wal-once", "fetch-wal-failed"
# Longer than wal_retrieve_retry_interval: by then PostgreSQL has asked for its next segment.
FETCH_SECONDS = 10
SEGMENT_BYTES = 16 * 2**20


def replay(cluster: Cluster, node: str) -> bool:
    """Have a standby replay all that the repository holds; False when that does not answer."""
    container, reached = cluster.topology.container(node), set[Position]()
    position = closed_replica.position(cluster, node)
    known = timelines.observe(cluster.topology)
    if not (timeline := _timeline(cluster, position, known)):
        return False
    order = f"rm -f /run/patroni/{FAILED}; echo {timeline} > {FETCH}"
    lease_end = time.monotonic() + 2 * cluster.settings.patroni_ttl
    try:
        while position not in reached and not (known and position.lsn >= known.lsn):
            # While it still calls its lost primary, it may not turn to the archive.
            if dcs.read(cluster).texts.get("leader", node) == node or time.monotonic() > lease_end:
                reached.add(position)
            engine.execute(container, "sh", "-c", order)
            time.sleep(FETCH_SECONDS)  # PostgreSQL asks for the archive at its own pace
            position = closed_replica.position(cluster, node)
            if FAILED in engine.execute(container, "ls", "/run/patroni").split():
                return False
    finally:
        engine.execute(container, "rm", "-f", FETCH)
    if known and position.lsn and (left := known.lsn - position.lsn) > SEGMENT_BYTES:
        console.print(f"[yellow]⚠[/] {size(left)} de WAL archivé n'ont pas pu être rejoués.")
    return True


def _timeline(cluster: Cluster, position: Position, known: timelines.Timelines | None) -> int:
    """Return the last timeline to read; 0 when nobody can tell."""
    if known and not known.rivals:
        leads_there = position.lsn <= known.ends.get(position.timeline, -1)
        return known.current if leads_there else position.timeline
    keys = dcs.read(cluster)
    ended = [int(row[0]) for row in json.loads(keys.texts.get("history") or "[]")]
    # Patroni does not note which number came after the last that ended.
    return 0 if position.timeline in ended else position.timeline

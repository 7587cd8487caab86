"""Prepare a standby for a forced promotion: find the end of its WAL, and replay the archive.

Two kinds of standby cannot be queried. One is stopped, because Patroni does not start PostgreSQL
without etcd; its data files are read instead. The other has replayed all its WAL and still refuses
connections, so Patroni would never promote it: it restarted during a transaction with many
savepoints, whose end the lost primary will never send.
"""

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

# docker/monitor/fetch-wal reads the first file, and writes the second when it fails.
FETCH, FAILED = "/run/patroni/fetch-wal-once", "fetch-wal-failed"
# This exceeds wal_retrieve_retry_interval, so PostgreSQL has asked for its next segment by then.
FETCH_SECONDS = 10
SEGMENT_BYTES = 16 * 2**20


def replay_archive(cluster: Cluster, node: str) -> bool:
    """Make a standby replay all the archived WAL; False if the repository does not answer."""
    container, reached = cluster.topology.container(node), set[Position]()
    position = closed_replica.final_position(cluster, node)
    archived = timelines.observe(cluster.topology)
    if not (timeline := _target_timeline(cluster, position, archived)):
        return False
    script = f"rm -f /run/patroni/{FAILED}; echo {timeline} > {FETCH}"
    lease_end = time.monotonic() + 2 * cluster.settings.patroni_ttl
    try:
        while position not in reached and not (archived and position.lsn >= archived.lsn):
            # While the standby still tries to reach its lost primary, it may not read the archive.
            if (
                dcs.read_keys(cluster).texts.get("leader", node) == node
                or time.monotonic() > lease_end
            ):
                reached.add(position)
            engine.execute(container, "sh", "-c", script)
            time.sleep(FETCH_SECONDS)  # PostgreSQL polls the archive at its own pace
            position = closed_replica.final_position(cluster, node)
            if FAILED in engine.execute(container, "ls", "/run/patroni").split():
                return False
    finally:
        engine.execute(container, "rm", "-f", FETCH)
    if archived and position.lsn and (left := archived.lsn - position.lsn) > SEGMENT_BYTES:
        console.print(f"[yellow]⚠[/] {size(left)} de WAL archivé n'ont pas pu être rejoués.")
    return True


def _target_timeline(
    cluster: Cluster, position: Position, archived: timelines.Timelines | None
) -> int:
    """Return the last timeline to replay, or 0 if it cannot be determined."""
    if archived and not archived.rivals:
        leads_there = position.lsn <= archived.ends.get(position.timeline, -1)
        return archived.current if leads_there else position.timeline
    keys = dcs.read_keys(cluster)
    ended = [int(row[0]) for row in json.loads(keys.texts.get("history") or "[]")]
    # Patroni's history does not record which timeline followed the last one that ended.
    return 0 if position.timeline in ended else position.timeline

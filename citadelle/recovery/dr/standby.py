"""Prepare a standby for a forced promotion: find the end of its WAL, and replay the archive.

Two kinds of standby cannot be queried. One is stopped, because Patroni does not start PostgreSQL
without etcd; its data files are read instead. The other has replayed all its WAL and still refuses
connections, so Patroni would never promote it: it restarted during a transaction with many
savepoints, whose end the lost primary will never send.
"""

from __future__ import annotations

import json
import re
import time
from datetime import UTC, datetime
from pathlib import Path

from citadelle.apply.nodes import divergence, election
from citadelle.apply.nodes.election import ANSWER_SECONDS, STALLED_SECONDS, Position
from citadelle.backup import timelines
from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import size
from citadelle.base.progress import warn
from citadelle.base.waiting import wait_advancing
from citadelle.clients import engine, etcd, postgres
from citadelle.clients.oneoff.confined import Confined, Tmpfs, Volume
from citadelle.model.cluster import Cluster
from citadelle.recovery.dr.data_loss import ReplicaProgress
from citadelle.shared.data_paths import DATA, PGDATA, WAL_DISK
from citadelle.shared.markers import FETCH_FAILED, FETCH_ONCE, MARKERS, PROMOTE_CLOSED
from citadelle.shared.wal import SEGMENT_BYTES

# This exceeds wal_retrieve_retry_interval, so PostgreSQL has asked for its next segment by then.
FETCH_SECONDS = 10

ADVICE = "Voir « invoke logs » ; personne n'a été promu."
# Replay is considered finished when it stays on one segment for this long.
STILL_SECONDS = 8
SEGMENT = re.compile(r"startup (?:recovering|waiting for) [0-9A-F]{8}([0-9A-F]{16})")
# docker/extension/slots.c reads this file.
MARK_SLOTS = f"touch {PGDATA}/pg_replslot/invalidate; sync {PGDATA}/pg_replslot"

READ_SECONDS = 1800
READ_WAL_END = shell.load(__file__, "read_wal_end.sh", pgdata=PGDATA)
LSN = r"([0-9A-F]+/[0-9A-F]+)"


def replay_archive(cluster: Cluster, node: str) -> bool:
    """Make a standby replay all the archived WAL; False if the repository does not answer."""
    container = cluster.topology.container(node)
    reached: set[Position] = set()
    position = final_position(cluster, node)
    archived = timelines.observe(cluster.topology)
    if not (timeline := _target_timeline(cluster, position, archived)):
        return False
    script = f"rm -f {FETCH_FAILED}; echo {timeline} > {FETCH_ONCE}"
    lease_end = time.monotonic() + 2 * cluster.settings.patroni_ttl
    try:
        while position not in reached and not (archived and position.lsn >= archived.lsn):
            # While the standby still tries to reach its lost primary, it may not read the archive.
            if (
                etcd.read_keys(cluster).texts.get("leader", node) == node
                or time.monotonic() > lease_end
            ):
                reached.add(position)
            engine.execute(container, "sh", "-c", script)
            time.sleep(FETCH_SECONDS)  # PostgreSQL polls the archive at its own pace
            position = final_position(cluster, node)
            if Path(FETCH_FAILED).name in engine.execute(container, "ls", MARKERS).split():
                return False
    finally:
        engine.execute(container, "rm", "-f", FETCH_ONCE)
    if archived is None:
        warn(
            "Le dépôt n'a pas dit où finit son WAL : il n'a pas été possible de vérifier que "
            f"{node} l'a rejoué en entier."
        )
    elif position.lsn:
        left = archived.lsn - position.lsn
        if left > SEGMENT_BYTES:
            warn(f"{size(left)} de WAL archivé n'ont pas pu être rejoués.")
    return True


def _target_timeline(
    cluster: Cluster, position: Position, archived: timelines.Timelines | None
) -> int:
    """Return the last timeline to replay, or 0 if it cannot be determined."""
    if archived and not archived.rivals:
        leads_there = position.lsn <= archived.ends.get(position.timeline, -1)
        return archived.current if leads_there else position.timeline
    keys = etcd.read_keys(cluster)
    ended = [int(row[0]) for row in json.loads(keys.texts.get("history") or "[]")]
    # Patroni's history does not record which timeline followed the last one that ended.
    return 0 if position.timeline in ended else position.timeline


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
    timeline, progress = read_data_files(cluster, node)
    return Position(timeline, progress.received or 0)


def force_promotion(cluster: Cluster, node: str) -> None:
    """If the node refuses connections, make Patroni promote it once the leader lock is free.

    pg_ctl is not used: Patroni demotes a server that becomes primary in the middle of its cycle.
    """
    if refuses_connections(cluster, node):
        # Patroni's API refuses to fail over to a candidate that reports no position.
        etcd.put_key(cluster, "failover", json.dumps({"member": node}))
        engine.execute(cluster.topology.container(node), "touch", PROMOTE_CLOSED)


def invalidate_slots_on_promotion(cluster: Cluster, node: str) -> None:
    """Have the node invalidate its logical slots at its first login as the primary."""
    on_data(cluster, node, read_only=False).run("sh", "-euc", MARK_SLOTS)


def on_data(cluster: Cluster, node: str, *, read_only: bool = True) -> Confined:
    """Return a container that has a node's data and WAL, and PostgreSQL's own account."""
    topology = cluster.topology
    container = engine.containers.get(topology.container(node))
    mounts = [
        Volume(name, path, read_only=read_only)
        for path, name in container.volumes.items()
        if path in (DATA, WAL_DISK)
    ]
    image = topology.there(container.image_id, node)
    return Confined(image, user="postgres", mounts=[*mounts, Tmpfs()], environment={"TZ": "UTC"})


def read_data_files(cluster: Cluster, node: str) -> tuple[int, ReplicaProgress]:
    """Read a stopped replica's timeline and positions; CitadelleError if it is not a replica."""
    reader = on_data(cluster, node)
    control = divergence.control_data(reader)
    state = control.get("Database cluster state")
    if state not in ("shut down in recovery", "in archive recovery"):
        raise CitadelleError(f"ses données ne sont pas celles d'un réplica ({state})")
    if control["Backup start location"] != "0/0":
        raise CitadelleError("sa copie du primaire n'était pas finie")
    first = int(control["Latest checkpoint's TimeLineID"])
    timeline = divergence.reached_timeline(control)
    replayed = control["Minimum recovery ending location"]
    start = control["Latest checkpoint's REDO location"] if timeline == first else replayed
    output = reader.run("sh", "-c", READ_WAL_END, "sh", str(timeline), start, seconds=READ_SECONDS)
    reached = re.findall(rf"(?:record at|length at|lsn:) {LSN}", output)
    ends = [divergence.lsn(position) for position in (replayed, *reached)]
    # The replica has every commit made before its last checkpoint began.
    moment = datetime.strptime(control["Time of latest checkpoint"], "%c").replace(tzinfo=UTC)
    if commit := re.search(r"COMMIT (\S+ \S+) UTC", output):
        moment = datetime.fromisoformat(commit[1]).replace(tzinfo=UTC)
    return timeline, ReplicaProgress(max(ends), ends[0], moment)

"""Check after a fault or an operation for lost commits, stalled replicas and archive gaps."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import closing
from datetime import UTC, datetime
from uuid import UUID

import psycopg

from citadelle.apply.components import readiness
from citadelle.backup import backups, repository
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import size
from citadelle.base.waiting import wait_advancing, wait_until
from citadelle.clients import pgbackrest, postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab.load.ledger_table import READ_SECONDS
from citadelle.lab.load.mixed_databases import BATCHES, Databases
from citadelle.lab.load.session import TimeoutConnection
from citadelle.model.cluster import Cluster
from citadelle.shared.repository_records import Gap

# Replication or archiving that makes no progress for this long is considered stuck.
STALLED_SECONDS = 90.0
STREAMING = """
SELECT application_name, coalesce(replay_lsn - '0/0', 0) FROM pg_stat_replication
WHERE state IN ('streaming', 'catchup');
"""
POSITION = "SELECT pg_current_wal_flush_lsn() - '0/0';"


def committed_keys(databases: Databases) -> set[UUID]:
    """Return the keys of the commits on the primary; raise CitadelleError if none answers."""
    found: set[UUID] = set()

    def unread() -> str | None:
        try:
            with closing(TimeoutConnection.connect(**databases.parameters(BATCHES, "rw"))) as rw:
                # A node still in recovery may lack rows, and it refuses FOR SHARE.
                found.update(key for (key,) in rw.execute("SELECT id FROM commits FOR SHARE"))
        except psycopg.Error as error:
            return " ".join(str(error).split())
        return None

    wait_until(unread, "Lecture des transactions acquittées", READ_SECONDS)
    return found


def replication_problems(cluster: Cluster) -> list[str]:
    """Wait until every replica has replayed the current WAL; return the problem if one stalls."""

    def ask(sql: str) -> str:
        return postgres.run_sql(cluster.topology, leader, sql)

    def behind() -> str | None:
        rows = (line.rpartition("|") for line in ask(STREAMING).splitlines())
        lag = {name: target - int(replayed) for name, _, replayed in rows}
        late = [
            f"{node} a {size(lag[node])} à rejouer" if node in lag else f"{node} ne réplique pas"
            for node in cluster.pg
            if node != leader and (node not in lag or lag[node] > 0)
        ]
        return ", ".join(late) or None

    try:
        leader = Patroni(cluster).require_leader()
        target = int(ask(POSITION))
        wait_advancing(behind, "Réplication", STALLED_SECONDS, "Voir « invoke status ».")
        # Also wait until HAProxy routes reads to the replicas again.
        readiness.wait_settled(cluster)
    except CitadelleError as error:
        return [str(error)]
    return []


def archive_gaps(cluster: Cluster) -> list[Gap]:
    """Flush the current WAL to the archive, then return the archive's gaps."""
    backups.flush(cluster)
    # PostgreSQL counts a dropped segment as archived: the gap only shows once another follows it.
    backups.flush(cluster)
    return [*pgbackrest.state(cluster.topology)["gaps"]]


def archive_problems(cluster: Cluster, known: Collection[Gap]) -> list[str]:
    """Describe the archive's gaps that are not among the ``known`` ones, or why that failed."""

    def shown(seconds: float) -> str:
        return repository.format_time(datetime.fromtimestamp(seconds, UTC), cluster.settings)

    new_gaps: list[Gap] = []

    def open_gaps() -> str | None:
        old = {gap["next"] for gap in known}
        now = pgbackrest.state(cluster.topology)["gaps"] if new_gaps else archive_gaps(cluster)
        new_gaps[:] = [gap for gap in now if gap["next"] not in old]
        return str([gap["last"] for gap in new_gaps]) if new_gaps else None

    try:
        # A standby may still have to send what it kept.
        wait_advancing(open_gaps, "Archive", STALLED_SECONDS, "")
    except CitadelleError as error:
        if not new_gaps:
            return [str(error)]
    return [
        f"trou dans l'archive du WAL entre le {shown(gap['since'])} et le {shown(gap['until'])}"
        for gap in new_gaps
    ]

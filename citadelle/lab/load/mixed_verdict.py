"""What must hold after any fault or operation: commits kept, replicas streaming, WAL archived."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import closing
from datetime import UTC, datetime
from uuid import UUID

import psycopg

from citadelle.apply import readiness
from citadelle.backup import backups, repository
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import size
from citadelle.base.progress import wait_advancing, wait_until
from citadelle.clients import pgbackrest, postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab.load.mixed_databases import BATCHES, Databases
from citadelle.lab.load.primary import READ_SECONDS
from citadelle.lab.load.session import PatientConnection
from citadelle.model.cluster import Cluster

# What has not advanced for so long will not without help.
STALLED_SECONDS = 90.0
STREAMING = """
SELECT application_name, coalesce(replay_lsn - '0/0', 0) FROM pg_stat_replication
WHERE state IN ('streaming', 'catchup');
"""
POSITION = "SELECT pg_current_wal_flush_lsn() - '0/0';"


def commits(databases: Databases) -> set[UUID]:
    """Return the transactions that the primary has; CitadelleError when none answers."""
    found: set[UUID] = set()

    def unread() -> str | None:
        try:
            with closing(PatientConnection.connect(**databases.parameters(BATCHES, "rw"))) as rw:
                # FOR SHARE: refused by a node that is still in recovery, where rows may lack.
                found.update(key for (key,) in rw.execute("SELECT id FROM commits FOR SHARE"))
        except psycopg.Error as error:
            return " ".join(str(error).split())
        return None

    wait_until(unread, "Lecture des transactions acquittées", READ_SECONDS)
    return found


def replication(cluster: Cluster) -> list[str]:
    """Return why a replica does not stream, or does not replay all that is written by now."""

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
        # ... and that readers are led to them again.
        readiness.wait_settled(cluster)
    except CitadelleError as error:
        return [str(error)]
    return []


def gaps(cluster: Cluster) -> list[dict[str, float]]:
    """Return the gaps of the WAL archive, once all that is written by now should be in it."""
    backups.flush(cluster)
    # PostgreSQL counts a dropped segment as archived: the gap only shows once another follows it.
    backups.flush(cluster)
    return [*pgbackrest.state(cluster.topology)["gaps"]]


def archive(cluster: Cluster, known: Collection[dict[str, float]]) -> list[str]:
    """Return the gaps that are not among the ``known`` ones, or why nobody can tell."""

    def shown(seconds: float) -> str:
        return repository.shown(datetime.fromtimestamp(seconds, UTC), cluster.settings)

    found: list[dict[str, float]] = []

    def open_gaps() -> str | None:
        old = {gap["next"] for gap in known}
        now = pgbackrest.state(cluster.topology)["gaps"] if found else gaps(cluster)
        found[:] = [gap for gap in now if gap["next"] not in old]
        return str([gap["last"] for gap in found]) if found else None

    try:
        # A standby may still have to send what it kept.
        wait_advancing(open_gaps, "Archive", STALLED_SECONDS, "")
    except CitadelleError as error:
        if not found:
            return [str(error)]
    return [
        f"trou dans l'archive du WAL entre le {shown(gap['since'])} et le {shown(gap['until'])}"
        for gap in found
    ]

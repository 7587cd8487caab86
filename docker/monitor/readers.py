"""Track a standby's WAL replay, and terminate the queries that must stop blocking it."""

from __future__ import annotations

import logging
import os
import signal
import time
from pathlib import Path

import psycopg
from failover.others import WAL_RECEIVED, touched_within
from psycopg.rows import DictRow

from monitor.locks import Locks
from monitor.node import PGDATA, Connection, Node

PERIOD_SECONDS, IDLE_SECONDS = 0.25, 2.0
# A query may hold back at most this much replay on the synchronous standby.
BACKLOG_BYTES = 256 * 2**20
# Touched by `invoke switchover`.
SWITCHOVER, SWITCHOVER_SECONDS = Path("/run/patroni/switchover"), 15
REPLAY = """
SELECT s.pid, s.wait_event_type = 'Lock' AS locked, pg_is_wal_replay_paused() AS paused,
    s.wait_event_type IN ('Lock', 'BufferPin') OR s.wait_event LIKE 'RecoveryConflict%' AS held,
    CASE WHEN r.status = 'streaming' AND r.last_msg_receipt_time > now() - interval '20 s'
        THEN r.pid END AS receiver,
    r.flushed_lsn AS received,
    pg_last_wal_replay_lsn() AS replayed,
    coalesce(r.flushed_lsn - pg_last_wal_replay_lsn(), 0) AS backlog
FROM pg_stat_get_activity(NULL) AS s, pg_stat_get_wal_receiver() AS r
WHERE s.backend_type = 'startup'
"""
# PostgreSQL only identifies the session that blocks replay when the conflict is a lock; otherwise
# short queries are left to finish. pg_blocking_pids() does not cover the startup process.
END = """
SELECT pid, pg_terminate_backend(pid) FROM pg_stat_get_activity(NULL)
WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND pg_is_in_recovery()
    AND CASE WHEN %(locked)s THEN pid IN (
            SELECT holder.pid FROM pg_lock_status() AS holder
                JOIN pg_lock_status() AS wanted USING (database, relation)
            WHERE holder.granted AND NOT wanted.granted AND wanted.pid = %(pid)s)
        ELSE xact_start < now() - interval '0.5 s' END
"""


class Readers:
    """Watch the replay in a separate thread; `Health` sets ``synchronous``."""

    def __init__(self, node: Node, locks: Locks) -> None:
        self.node, self.locks, self.synchronous = node, locks, False
        self._connection: Connection | None = None
        self._replay: DictRow = {}
        self._seen = self._advanced = 0.0

    @property
    def replay(self) -> DictRow:
        """The last row of REPLAY; empty on a primary, or when PostgreSQL no longer answers."""
        return self._replay if time.monotonic() < self._seen + 5 * IDLE_SECONDS else {}

    def turn(self) -> float:
        """Run one check; return the seconds until the next one."""
        try:
            self._connection = self._connection or self.node.connect()
            self._look(self._connection)
        except (psycopg.Error, ProcessLookupError):  # PostgreSQL starts, stops or is promoted
            if self._connection:
                self._connection.close()
            self._connection, self._replay = None, {}
        return PERIOD_SECONDS if self._replay else IDLE_SECONDS

    def _look(self, connection: Connection) -> None:
        row = connection.execute(REPLAY).fetchone() or {}
        if not row:
            self.locks.cancel_blockers(connection)
        if row.get("received") not in (None, self._replay.get("received")):
            WAL_RECEIVED.touch()
        if row.get("replayed") != self._replay.get("replayed"):
            self._advanced = time.monotonic()
        self._replay, self._seen = row, time.monotonic()
        if row.get("held") and (why := self._urgency(row)):
            for ended in connection.execute(END, row):
                logging.info("session %s arrêtée, qui retenait le rejeu : %s", ended["pid"], why)
            # This wakes the startup process, which sleeps up to 1 s during a conflict (standby.c).
            os.kill(row["pid"], signal.SIGUSR1)

    def _urgency(self, row: DictRow) -> str:
        if (PGDATA / "promote").exists() or touched_within(SWITCHOVER, SWITCHOVER_SECONDS):
            return "promotion en cours"
        # Until replay goes on, it follows no other primary either.
        if not row["receiver"]:
            return "le primaire est perdu"
        # A bulk load makes such a backlog by itself, and most conflicts pass at once.
        lasts = self._seen > self._advanced + IDLE_SECONDS
        if self.synchronous and lasts and row["backlog"] > BACKLOG_BYTES:
            return "trop de WAL à rejouer pour un réplica synchrone"
        return ""

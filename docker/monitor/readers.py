"""Track a standby's WAL replay, and terminate the sessions that must stop blocking it.

Replay is stalled when its position does not advance although it has WAL to apply. What it waits for
does not matter: some conflicts with a session have no wait event at all.
"""

from __future__ import annotations

import logging
import os
import signal
import time
from pathlib import Path

import psutil
import psycopg
from failover.others import WAL_RECEIVED, touched_within
from psycopg.rows import DictRow

from citadelle.shared import markers
from monitor import eligibility, standbys
from monitor.locks import Locks
from monitor.node import NAME, PGDATA, Connection, Node

PERIOD_SECONDS, IDLE_SECONDS = 0.25, 2.0
# Sessions are suspected after a stall of this length, and the operator is told after the second.
STALL_SECONDS, REPORT_SECONDS = 0.5, 5.0
# When a promotion has not advanced for this long, every client session is terminated.
PROMOTION_SECONDS = 4.0
# A query may hold back at most this much replay on the synchronous standby.
BACKLOG_BYTES = 256 * 2**20
# `invoke switchover` touches this file.
SWITCHOVER, SWITCHOVER_SECONDS = Path(markers.SWITCHOVER), 15
# These queries read no catalog, since replay may hold a lock on any of them.
REPLAY = """
SELECT s.pid, s.wait_event_type = 'Lock' AS locked, pg_is_wal_replay_paused() AS paused,
    s.wait_event_type IN ('Activity', 'Timeout', 'IO')
        OR s.wait_event IN ('RestoreCommand', 'RecoveryPause') AS awaits_wal_or_disk,
    CASE WHEN r.status = 'streaming' AND r.last_msg_receipt_time > now() - interval '20 s'
        THEN r.pid END AS receiver,
    r.flushed_lsn AS received,
    pg_last_wal_replay_lsn() AS replayed,
    coalesce(r.flushed_lsn - pg_last_wal_replay_lsn(), 0) AS backlog
FROM pg_stat_get_activity(NULL) AS s, pg_stat_get_wal_receiver() AS r
WHERE s.backend_type = 'startup'
"""
SESSIONS = """
SELECT pid FROM pg_stat_get_activity(NULL)
WHERE backend_type IN ('client backend', 'walsender') AND pid <> pg_backend_pid()
"""
# pg_blocking_pids() does not cover the startup process.
LOCK_HOLDERS = f"""{SESSIONS} AND pid IN (
    SELECT holder.pid FROM pg_lock_status() AS holder
        JOIN pg_lock_status() AS wanted USING (database, relation)
    WHERE holder.granted AND NOT wanted.granted AND wanted.pid = %(pid)s)
ORDER BY xact_start
"""  # noqa: S608  # a constant
# PostgreSQL names no session for another conflict. The likeliest comes first: a session whose
# client has stopped reading answers no request of the startup process.
SLOW_SESSIONS = f"""{SESSIONS}
    AND (wait_event = 'ClientWrite' OR xact_start < now() - interval '{STALL_SECONDS} s')
ORDER BY wait_event IS DISTINCT FROM 'ClientWrite', xact_start
"""
# Patroni and the monitor log in as the bootstrap superuser, whose OID is 10.
CLIENT_SESSIONS = f"""{SESSIONS} AND backend_start < now() - interval '1 s'
    AND NOT (usesysid = 10 AND application_name ~ '^(Patroni|{NAME})')
"""
TERMINATE = "SELECT pg_terminate_backend(%s) WHERE pg_is_in_recovery()"


class Readers:
    """Watch the replay in a separate thread; `Health` sets ``synchronous``."""

    def __init__(self, node: Node, locks: Locks) -> None:
        self.node, self.locks, self.synchronous = node, locks, False
        self._connection: Connection | None = None
        self._replay: DictRow = {}
        self.standbys = standbys.Standbys()
        self._read_at = self._unblocked_at = 0.0
        # This is when a promotion began or last advanced; it is None outside a promotion.
        self._promotion_advanced_at: float | None = None

    @property
    def replay(self) -> DictRow:
        """The last row of REPLAY; empty on a primary, or when PostgreSQL no longer answers."""
        return self._replay if time.monotonic() < self._read_at + 5 * IDLE_SECONDS else {}

    @property
    def _stalled_seconds(self) -> float:
        return self._read_at - self._unblocked_at

    def blocker(self) -> dict[str, object]:
        """Describe the session most likely to cause a lasting stall; empty if there is none."""
        suspects = self.replay.get("suspects")
        if not suspects or self._stalled_seconds < REPORT_SECONDS:
            return {}
        try:
            title = " ".join(psutil.Process(suspects[0]).cmdline())
        except psutil.Error:
            return {}
        # After the cluster's name, the title has the role, database, address and command tag.
        return {"pid": suspects[0], "session": title.split(": ", 2)[-1].strip()}

    def turn(self) -> float:
        """Run one check; return the seconds until the next one."""
        try:
            self._connection = self._connection or self.node.connect()
            self._check(self._connection)
        except (psycopg.Error, ProcessLookupError):  # PostgreSQL starts, stops or is promoted
            if self._connection:
                self._connection.close()
            self._connection, self._replay = None, {}
            return IDLE_SECONDS
        return PERIOD_SECONDS if self._replay else eligibility.PERIOD_SECONDS

    def _check(self, connection: Connection) -> None:
        row = connection.execute(REPLAY).fetchone()
        if not row:
            self._replay = {}
            # On a primary, this connection serves two other checks.
            self.locks.cancel_blockers(connection)
            self.standbys.check(connection)
            return
        self._record_progress(row)
        row["suspects"] = self._suspects(connection, row)
        row["held"] = bool(row["locked"] or row["suspects"])
        self._replay = row
        if row["held"] and (why := self._urgency(row)):
            for pid in row["suspects"]:
                connection.execute(TERMINATE, [pid])
                logging.info("session %s arrêtée, qui retenait le rejeu : %s", pid, why)
            # This wakes the startup process, which sleeps up to 1 s during a conflict (standby.c).
            os.kill(row["pid"], signal.SIGUSR1)

    def _record_progress(self, row: DictRow) -> None:
        now, previous = time.monotonic(), self._replay
        if row["received"] not in (None, previous.get("received")):
            WAL_RECEIVED.touch()
        advanced = row["replayed"] != previous.get("replayed")
        # A stall is timed from its first observation, however late this check is.
        if advanced or row["awaits_wal_or_disk"] or previous.get("awaits_wal_or_disk"):
            self._unblocked_at = now
        self._read_at = now
        if row["pid"] != previous.get("pid"):
            self._promotion_advanced_at = None
        # PostgreSQL removes the file before it replays the last WAL, so the request is remembered.
        if self._promotion_advanced_at is None:
            if (PGDATA / "promote").exists():
                self._promotion_advanced_at = now
        elif advanced:
            self._promotion_advanced_at = now

    def _suspects(self, connection: Connection, row: DictRow) -> list[int]:
        """Return the sessions that may be blocking replay, the likeliest first."""
        since = self._promotion_advanced_at
        if since is not None and self._read_at > since + PROMOTION_SECONDS:
            query = CLIENT_SESSIONS
        elif row["locked"]:
            query = LOCK_HOLDERS
        elif self._stalled_seconds >= STALL_SECONDS:
            query = SLOW_SESSIONS
        else:
            return []
        return [session["pid"] for session in connection.execute(query, row)]

    def _urgency(self, row: DictRow) -> str:
        """Return why replay cannot wait, in French; empty if it can."""
        promoting = self._promotion_advanced_at is not None
        if promoting or touched_within(SWITCHOVER, SWITCHOVER_SECONDS):
            return "promotion en cours"
        # Until replay goes on, it follows no other primary either.
        if not row["receiver"]:
            return "le primaire est perdu"
        # A bulk load makes such a backlog by itself, and most conflicts pass at once.
        lasts = self._stalled_seconds > IDLE_SECONDS
        if self.synchronous and lasts and row["backlog"] > BACKLOG_BYTES:
            return "trop de WAL à rejouer pour un réplica synchrone"
        return ""

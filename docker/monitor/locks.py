"""Unblock logins that wait for a catalog lock, which is no reason for a failover.

A request for an exclusive lock, as by VACUUM FULL, makes every later request wait behind it. It is
cancelled while it is still waiting; a session that holds the lock is only reported.
"""

from __future__ import annotations

import logging
import os
import re
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from monitor.node import PGDATA, Connection
from monitor.probe import Probe

PERIOD_SECONDS = 1.0
# Blocked logins are looked for once the probe has not passed for this long.
LATE_SECONDS = 4
# The observation of a blocked login, or of a working disk, stays valid for this long.
SEEN_SECONDS = 5
# A cancellation is reported for this long.
SHOWN_SECONDS = 3600
LOGIN_WAITS = re.compile(rb"postgres: \S+ \S+ postgres \[local\] (authentication|startup) waiting")
# The query uses no view or regclass, which would read the locked catalogs. A session that is
# logging in has no database yet. Only a statement's first word is read, since it holds no secret.
QUEUE = r"""
WITH locks AS (SELECT * FROM pg_lock_status() WHERE locktype = 'relation' AND relation < 16384),
    sessions AS (SELECT * FROM pg_stat_get_activity(NULL) WHERE datid IS NOT NULL)
SELECT DISTINCT pid, granted, relation, pg_blocking_pids(pid) AS behind,
    upper(substring(query, '[a-zA-Z]{1,12}')) AS command
FROM locks JOIN sessions USING (pid)
WHERE mode = 'AccessExclusiveLock' AND (database, relation) IN (
    SELECT database, relation FROM locks WHERE NOT granted
        AND pid NOT IN (SELECT pid FROM sessions))
"""
CATALOGS = "SELECT oid, relname FROM pg_class WHERE oid < 16384 AND relkind IN ('r', 'i')"


class Locks:
    """Detect blocked logins: `turn` needs no session, and `cancel_blockers` uses an open one."""

    def __init__(self, probe: Probe) -> None:
        self.probe = probe
        self._names: dict[int, str] = {}
        self._connection: Connection | None = None
        self._holder = self._cancelled = ""
        # These times start far enough in the past to have expired.
        self._blocked_at = self._written_at = self._cancelled_at = -float(SHOWN_SECONDS)

    def _probe_is_late(self) -> bool:
        return time.monotonic() > self.probe.passed + LATE_SECONDS

    def turn(self) -> float:
        """Look for blocked logins in process titles; return the seconds until the next check."""
        if self._probe_is_late():
            for title in Path("/proc").glob("[0-9]*/cmdline"):
                with suppress(OSError):
                    if LOGIN_WAITS.match(title.read_bytes()):
                        self._blocked_at = time.monotonic()
        if time.monotonic() < self._blocked_at + SEEN_SECONDS:
            # Test the disk, because the lock's holder may be waiting for it, which is a real stall.
            with tempfile.TemporaryFile(dir=PGDATA / "pg_wal", buffering=0) as file:
                file.write(b"\0")
                os.fdatasync(file.fileno())
            self._written_at = time.monotonic()
        return PERIOD_SECONDS

    def cancel_blockers(self, connection: Connection) -> None:
        """Cancel the statements that logins wait behind."""
        if connection is not self._connection:
            # Fill the new session's catalog caches now, before a lock prevents it.
            self._names = {row["oid"]: row["relname"] for row in connection.execute(CATALOGS)}
            self._connection = connection
            connection.execute(QUEUE, prepare=True)
        holder = ""
        blockers = []
        if self._probe_is_late():
            blockers = connection.execute(QUEUE, prepare=True).fetchall()
        for row in blockers:
            self._blocked_at = time.monotonic()
            who = f"{row['command']} (pid {row['pid']})"
            what = self._names.get(row["relation"])
            if row["granted"]:
                holder = f"{who} tient {what}"
                continue
            connection.execute("SELECT pg_cancel_backend(%s)", [row["pid"]])
            behind = ", ".join(map(str, row["behind"]))
            self._cancelled = f"{who} attendait {what} derrière la transaction du pid {behind}"
            self._cancelled_at = time.monotonic()
            logging.warning("ordre annulé, qui bloquait toute connexion : %s", self._cancelled)
        self._holder = holder

    def holder(self) -> str:
        """Return what logins wait for now, in French; empty when they do not."""
        if not self._probe_is_late():
            return ""
        # A lock explains the late probe only if a login was blocked and the disk worked recently.
        if time.monotonic() < min(self._blocked_at, self._written_at) + SEEN_SECONDS:
            return self._holder or "un catalogue est verrouillé"
        return ""

    def cancelled(self) -> str:
        """Return what was cancelled lately, in French."""
        return self._cancelled if time.monotonic() < self._cancelled_at + SHOWN_SECONDS else ""

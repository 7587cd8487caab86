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
# These are how late the probe must be, how long a blocked login counts as seen, and how long a
# cancellation is reported.
LATE_SECONDS, SEEN_SECONDS, SHOWN_SECONDS = 4, 5, 3600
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
        self._seen = self._written = self._relieved = -float(SHOWN_SECONDS)

    def _late(self) -> bool:
        return time.monotonic() > self.probe.passed + LATE_SECONDS

    def turn(self) -> float:
        """Look for blocked logins in process titles; return the seconds until the next check."""
        for title in Path("/proc").glob("[0-9]*/cmdline") if self._late() else ():
            with suppress(OSError):
                if LOGIN_WAITS.match(title.read_bytes()):
                    self._seen = time.monotonic()
        if time.monotonic() < self._seen + SEEN_SECONDS:  # its holder may hang on the disk
            with tempfile.TemporaryFile(dir=PGDATA / "pg_wal", buffering=0) as file:
                file.write(b"\0")
                os.fdatasync(file.fileno())
            self._written = time.monotonic()
        return PERIOD_SECONDS

    def cancel_blockers(self, connection: Connection) -> None:
        """Cancel the statements that logins wait behind."""
        if connection is not self._connection:  # what it needs of the catalogs is then cached
            self._names = {row["oid"]: row["relname"] for row in connection.execute(CATALOGS)}
            self._connection = connection
            connection.execute(QUEUE, prepare=True)
        holder = ""
        for row in connection.execute(QUEUE, prepare=True).fetchall() if self._late() else ():
            self._seen = time.monotonic()
            who, what = f"{row['command']} (pid {row['pid']})", self._names.get(row["relation"])
            if row["granted"]:
                holder = f"{who} tient {what}"
                continue
            connection.execute("SELECT pg_cancel_backend(%s)", [row["pid"]])
            behind = ", ".join(map(str, row["behind"]))
            self._cancelled = f"{who} attendait {what} derrière la transaction du pid {behind}"
            self._relieved = time.monotonic()
            logging.warning("ordre annulé, qui bloquait toute connexion : %s", self._cancelled)
        self._holder = holder

    def holder(self) -> str:
        """Return what logins wait for now, in French; empty when they do not."""
        waits = self._late() and time.monotonic() < min(self._seen, self._written) + SEEN_SECONDS
        return (self._holder or "un catalogue est verrouillé") if waits else ""

    def cancelled(self) -> str:
        """Return what was cancelled lately, in French."""
        return self._cancelled if time.monotonic() < self._relieved + SHOWN_SECONDS else ""

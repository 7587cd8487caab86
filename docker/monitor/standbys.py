"""Disconnect a synchronous standby that makes commits wait, so that Patroni picks another.

A short wal_sender_timeout would also end base backups, and every standby of a primary that was
suspended. Nothing is acknowledged here: commits wait until Patroni has changed /sync in etcd.
"""

from __future__ import annotations

import logging
from collections import Counter

from failover.keys import Keys

from monitor.node import Connection, Node

PERIOD_SECONDS = 0.5
# Silence is counted in checks, so a freeze of the primary does not count against a standby.
SILENT_CHECKS = 6
# A standby only reconnects once it has replayed what it has. Without a substitute, one that has
# more than this to replay is left to wal_sender_timeout.
BACKLOG_BYTES = 64 * 2**20
# This reads no catalog, on which a session may hold a lock.
AWAITED = """
SELECT pid, application_name, write_lsn, flush_lsn
FROM pg_stat_get_wal_senders() JOIN pg_stat_get_activity(NULL) USING (pid)
WHERE sync_state = 'sync' AND flush_lsn < pg_current_wal_flush_lsn()
    AND (%s OR flush_lsn - replay_lsn < %s)
    AND EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE wait_event = 'SyncRep')
"""


class Standbys:
    """The primary's view of the standbys that its commits wait for."""

    def __init__(self) -> None:
        self._checks = Counter[tuple[object, ...]]()
        self._has_substitute = self._is_strict = False

    def observe(self, keys: Keys) -> None:
        """Note whether another replica could become synchronous; in strict mode, any can."""
        self._is_strict = bool(keys.json("config").get("synchronous_mode_strict"))
        self._has_substitute = any(
            self._is_strict or row.get("tags", {}).get("sync_priority")
            for name, row in keys.below("members/").items()
            if name not in keys.sync_standbys and row.get("replication_state") == "streaming"
        )
        # The other synchronous standbys keep a second copy.
        self._has_substitute |= len(keys.sync_standbys) > 1

    def check(self, connection: Connection) -> None:
        """Terminate the walsenders whose standby has acknowledged nothing for too long."""
        if self._is_strict and not self._has_substitute:  # commits would wait anyway
            return
        rows = connection.execute(AWAITED, [self._has_substitute, BACKLOG_BYTES], prepare=True)
        awaited = (tuple(row.values()) for row in rows)
        self._checks = Counter({sender: self._checks[sender] + 1 for sender in awaited})
        for (pid, name, *_), checks in self._checks.items():
            if checks == SILENT_CHECKS:
                logging.warning("%s n'acquitte plus les commits : il est déconnecté", name)
            # A walsender whose socket is full needs a second signal, at the next check.
            if checks >= SILENT_CHECKS:
                ended = connection.execute("SELECT WHERE pg_terminate_backend(%s, 200)", [pid])
                if ended.rowcount:
                    _wake_patroni()


def _wake_patroni() -> None:
    """Make Patroni run its HA loop now, as it does after any PATCH, even without a change."""
    Node().ask("localhost", "/config", {"no_such_key": None}, "PATCH")

"""Fill a WAL segment gradually before archive_timeout ends it, if a remote standby is synchronous.

PostgreSQL ends a segment with zeros and sends them all, so the next commit waits for up to 16 MiB
to cross the link. Here they cross in small transactions, between which the clients' commits pass.
"""

from __future__ import annotations

import time
from contextlib import suppress

import psycopg
from failover.keys import Keys
from psycopg.rows import DictRow

from citadelle.shared.wal import SEGMENT_BYTES
from monitor.node import Connection, Node
from monitor.standbys import Standbys

PERIOD_SECONDS = 2.0
# The sync_priority of a standby outside the preferred site (patroni.yml).
REMOTE = 1
# A commit waits for this much at most: a tenth of a second at 20 Mbit/s.
STEP_BYTES = 256 * 2**10
# The filling is planned to end this long before the timeout.
MARGIN_SECONDS = 3 * PERIOD_SECONDS
# With wal_level=logical, the filling would reach the consumers of logical slots.
STATE = """
SELECT (pg_current_wal_insert_lsn() - '0/0')::bigint AS position,
    pg_snapshot_xmax(pg_current_snapshot()) AS next_transaction,
    CASE WHEN current_setting('wal_level') = 'replica'
        THEN extract(epoch FROM current_setting('archive_timeout')::interval)::int END AS timeout
"""
FILL = """
SELECT pg_logical_emit_message(true, 'citadelle', decode(repeat('00', %s), 'hex'))
"""


class Padding:
    """The primary's current segment, in a separate thread because each step waits for a standby."""

    def __init__(self, node: Node, standbys: Standbys) -> None:
        self.node, self.standbys = node, standbys
        # The state when the segment began, and the time of it.
        self._start: DictRow = {}
        self._started_at = 0.0
        self._filling_seconds = 0.0

    def turn(self, keys: Keys) -> float:
        """Run one check; return the seconds until the next one."""
        tags = (keys.json(f"members/{name}").get("tags", {}) for name in keys.sync_standbys)
        if keys.primary == self.node.name and any(t.get("sync_priority") == REMOTE for t in tags):
            with suppress(psycopg.Error), self.node.connect() as connection:
                self._check(connection)
        else:
            self._start = {}
        return PERIOD_SECONDS

    def _check(self, connection: Connection) -> None:
        state = _state(connection)
        if not self._start:  # the age of this segment is unknown, so it is taken to be due
            self._start, self._started_at = state | {"next_transaction": None}, float("-inf")
        elif _segment(state) != _segment(self._start):
            self._start, self._started_at = state, time.monotonic()
        # The filling must not keep an idle cluster writing segments.
        if not state["timeout"] or state["next_transaction"] == self._start["next_transaction"]:
            return
        lead = 2 * self._filling_seconds + MARGIN_SECONDS
        if time.monotonic() > self._started_at + max(state["timeout"] - lead, state["timeout"] / 3):
            self._fill(connection, state)

    def _fill(self, connection: Connection, state: DictRow) -> None:
        began = time.monotonic()
        segment = _segment(state)
        connection.execute("SET synchronous_commit = on")
        # The last step is left to the switch, so that no filling spills into the next segment.
        while state["position"] + 2 * STEP_BYTES < (segment + 1) * SEGMENT_BYTES:
            # It is counted first, so that it never passes for a client's transaction.
            self.standbys.padding_transactions += 1
            connection.execute(FILL, [STEP_BYTES])
            state = _state(connection)
        if _segment(state) == segment:
            connection.execute("SELECT pg_switch_wal()")
        self._start = _state(connection)
        self._started_at = time.monotonic()
        self._filling_seconds = max(self._started_at - began, self._filling_seconds / 2)


def _state(connection: Connection) -> DictRow:
    return connection.execute(STATE).fetchall()[0]


def _segment(state: DictRow) -> int:
    return int(state["position"]) // SEGMENT_BYTES

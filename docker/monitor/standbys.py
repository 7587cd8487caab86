"""Watch the standbys from the primary, and disconnect a synchronous one that makes commits wait.

A short wal_sender_timeout would also end base backups, and every standby of a primary that was
suspended. Nothing is acknowledged here: commits wait until Patroni has changed /sync in etcd.
"""

from __future__ import annotations

import logging
import sys
import time
from collections import Counter
from collections.abc import Collection
from ipaddress import IPv4Address
from pathlib import Path

from failover.keys import LEASE_SECONDS, Keys
from psycopg.rows import DictRow

from monitor import stale
from monitor.eligibility import Eligibility, Roles, Standby
from monitor.node import Connection, wake_patroni
from monitor.strict import SecondCopy

# Silence is counted in checks, so a freeze of the primary does not count against a standby.
SILENT_CHECKS = 6
# A standby only reconnects once it has replayed what it has. Without a substitute, one that has
# more than this to replay is left to wal_sender_timeout.
BACKLOG_BYTES = 64 * 2**20
SOCKETS = Path("/proc/net/tcp")
# This reads no catalog, on which a session may hold a lock.
SENDERS = """
SELECT pid, application_name AS name, client_addr, client_port, write_lsn,
    (flush_lsn - '0/0')::bigint AS flushed,
    (pg_current_wal_flush_lsn() - '0/0')::bigint AS position,
    flush_lsn - replay_lsn AS backlog,
    sync_state = 'sync' AND flush_lsn < pg_current_wal_flush_lsn()
        AND EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE wait_event = 'SyncRep') AS awaited
FROM pg_stat_get_wal_senders() JOIN pg_stat_get_activity(NULL) USING (pid)
WHERE flush_lsn IS NOT NULL
ORDER BY backend_start
"""
# Only a transaction that writes has an ID, whereas checkpoints and segment switches also add WAL.
WRITES = """
SELECT pg_snapshot_xmax(snapshot)::text::bigint
        - (SELECT count(*) FROM pg_snapshot_xip(snapshot)) AS ended_transactions,
    (pg_current_wal_flush_lsn() - '0/0')::bigint AS position,
    current_setting('synchronous_standby_names') <> '' AND NOT EXISTS (
        SELECT FROM pg_stat_get_wal_senders() WHERE sync_state = 'sync') AS lacks_standby
FROM pg_current_snapshot() AS snapshot
"""


class Standbys:
    """The primary's view of its standbys; `observe` and `check` run in different threads."""

    def __init__(self) -> None:
        self._checks = Counter[tuple[object, ...]]()
        # The transactions of padding.py, which are not the clients'.
        self.padding_transactions = 0
        self._members: set[str] = set()
        self._replicas: set[str] = set()
        self._substitutes: set[str] = set()
        self._roles = Roles()
        self._eligibility = Eligibility()
        self._streams = stale.Streams()
        self._verdict: dict[str, object] = {}
        self._checked_at = 0.0
        self._second_copy = SecondCopy()

    @property
    def verdict(self) -> dict[str, object]:
        """The standbys that are at fault, by kind of fault; empty unless this is the primary."""
        return self._verdict if time.monotonic() < self._checked_at + LEASE_SECONDS else {}

    def observe(self, keys: Keys, damaged: Collection[str] = ()) -> None:
        """Note the replicas that could become synchronous; in strict mode, any can."""
        config = keys.json("config")
        members = keys.below("members/")
        is_strict = bool(config.get("synchronous_mode_strict"))
        self._members = set(members)
        self._replicas = self._members - {keys.primary}
        ranked = {name for name, row in members.items() if row.get("tags", {}).get("sync_priority")}
        self._substitutes = {
            name
            for name, row in members.items()
            if row.get("replication_state") == "streaming" and (is_strict or name in ranked)
        }
        self._roles = Roles(
            keys.sync_standbys,
            set(filter(keys.priority, ranked)),
            int(config.get("synchronous_node_count", 1)),
            is_strict,
            self._replicas.intersection(damaged),
        )

    def check(self, connection: Connection) -> None:
        """Judge each standby, and disconnect those that have acknowledged nothing for too long."""
        if not self.verdict:  # the last check dates from an earlier term as the primary
            self._eligibility = Eligibility()
            self._streams = stale.Streams()
            self._second_copy = SecondCopy()
        writes = connection.execute(WRITES, prepare=True).fetchall()[0]
        own_transactions = self.padding_transactions + stale.patroni_transactions()
        client_transactions = writes["ended_transactions"] - own_transactions
        self._streams.record_writes(client_transactions, writes["position"])
        rows = connection.execute(SENDERS, prepare=True).fetchall()
        self._streams.update(self._replicas, {row["name"]: row["flushed"] for row in rows})
        nodes = [row for row in rows if row["name"] in self._members]
        flushed = max((row["flushed"] for row in nodes), default=0)
        self._second_copy.update(writes["position"], flushed, missing=writes["lacks_standby"])
        self._judge(nodes)
        awaited = (
            (row["pid"], row["name"], row["write_lsn"], row["flushed"])
            for row in rows
            if row["awaited"] and self._gains_from_disconnecting(row)
        )
        self._checks = Counter({sender: self._checks[sender] + 1 for sender in awaited})
        for (pid, name, *_), checks in self._checks.items():
            if checks == SILENT_CHECKS:
                logging.warning("%s n'acquitte plus les commits : il est déconnecté", name)
            # A walsender whose socket is full needs a second signal, at the next check.
            if checks >= SILENT_CHECKS:
                ended = connection.execute("SELECT WHERE pg_terminate_backend(%s, 200)", [pid])
                if ended.rowcount:
                    wake_patroni()

    def _gains_from_disconnecting(self, row: DictRow) -> bool:
        """Tell whether commits would resume without this standby, at an acceptable price."""
        # Any other synchronous standby keeps a second copy.
        if {*self._substitutes, *self._roles.synchronous} - {row["name"]}:
            return True
        return not self._roles.is_strict and (row["backlog"] or 0) < BACKLOG_BYTES

    def _judge(self, rows: list[DictRow]) -> None:
        eligibility, lossy = self._eligibility, _retransmitting(SOCKETS.read_text("ascii"))
        already_excluded = set(eligibility.excluded)
        standbys = {
            row["name"]: Standby(row["flushed"], (row["client_addr"], row["client_port"]) in lossy)
            for row in rows
        }
        eligibility.update(max((row["position"] for row in rows), default=0), standbys, self._roles)
        excluded = {name: exclusion.reason for name, exclusion in eligibility.excluded.items()}
        for name in excluded.keys() - already_excluded:
            logging.warning("%s cède sa place de réplica synchrone : %s", name, excluded[name])
        self._verdict = {
            "behind": sorted(eligibility.behind),
            "excluded": excluded,
            "replaced": sorted(eligibility.replaced),
            "nofailover": sorted(self._roles.not_to_promote()),
            "stale": self._streams.stale,
            "commits_blocked": self._roles.is_strict and self._second_copy.is_late,
        }
        self._checked_at = time.monotonic()


def _retransmitting(sockets: str) -> set[tuple[IPv4Address, int]]:
    """Return the peers whose last packet has timed out, from the kernel's table of TCP sockets."""
    found = set()
    for line in sockets.splitlines()[1:]:
        _, _, peer, _, _, _, timeouts, *_ = line.split()
        if int(timeouts, 16):
            address, port = (int(part, 16) for part in peer.split(":"))
            found.add((IPv4Address(address.to_bytes(4, sys.byteorder)), port))
    return found

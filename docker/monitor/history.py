"""Record that the primary's timeline is the cluster's, and which timeline numbers are taken.

Restores read the record (docker/backup/repository/timelines.py), and the next promotion
reads the one in etcd (docker/overrides/promotion.py).
"""

from __future__ import annotations

import json
import logging
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import psycopg
from backup.repository.timelines import HISTORY, MOST_SKIPPED, Record, records
from failover.keys import Keys, encoded, read

from citadelle.shared.etcd_keys import TIMELINES
from monitor import repository
from monitor.node import PGDATA, Node

# The repository is read when the members' timelines or the pause change, and every REST_SECONDS.
PERIOD_SECONDS, RETRY_SECONDS, REST_SECONDS = 1.0, 5.0, 60.0
# This query fails on a standby.
TIMELINE = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8) AS timeline"


class History:
    """Record timelines, in a separate thread because the repository may be unreachable."""

    def __init__(self, node: Node, call: Callable[..., Any]) -> None:
        self.node, self.call = node, call
        self._seen: object = None
        self._due = 0.0

    def turn(self, keys: Keys) -> float:
        """Run one check; return the seconds until the next one."""
        if not keys.text("initialize"):
            return PERIOD_SECONDS
        if keys.primary != self.node.name:
            self._seen = None
            # Until a primary has noted its timeline, the repository tells which numbers are taken.
            if self.node.archives and not keys.below(TIMELINES):
                names = filter(HISTORY.fullmatch, repository.archived().names())
                self._record_in_etcd(keys, max((int(name[:8], 16) for name in names), default=1))
            return PERIOD_SECONDS
        members = [int(row.get("timeline") or 0) for row in keys.below("members/").values()]
        highest = self._record_in_etcd(keys, max(members, default=0))
        paused = keys.json("config").get("pause")
        state = (highest, members, paused)
        changed = state != self._seen
        self._seen = state
        if self.node.archives and (changed or time.monotonic() > self._due):
            self._due = time.monotonic() + RETRY_SECONDS
            with suppress(psycopg.Error, OSError):  # the probe and the archiver tell of these
                self._record_in_repository(highest)
                if not paused:
                    self._due += REST_SECONDS
        return PERIOD_SECONDS

    def _record_in_etcd(self, keys: Keys, timeline: int) -> int:
        """Raise the highest number that etcd knows of, and return it."""
        name = f"{TIMELINES}{keys.text('initialize')}"
        noted = int(keys.json(name).get("timeline", 0))
        if timeline > noted:
            put = {"key": keys.key(name), "value": encoded(json.dumps({"timeline": timeline}))}
            self.call(
                "/kv/txn", {"compare": keys.unchanged(name), "success": [{"request_put": put}]}
            )
        return max(timeline, noted)

    def _record_in_repository(self, highest: int) -> None:
        archived = repository.archived()
        names = archived.names()
        # The lock is checked after the listing: if it is still ours, no successor was listed.
        keys = read(self.call, self.node.prefix, linearizable=True)
        if keys.primary != self.node.name:
            return
        with self.node.connect() as connection:
            own = int(connection.execute(TIMELINE).fetchall()[0]["timeline"], 16)
        last = max(records(names), default=Record(0, 0, 0))
        if last.timeline > own:  # as on a lost site that has come back with its own quorum
            logging.warning("la timeline %s a succédé à celle de ce primaire", last.timeline)
            return
        with_history = {int(name[:8], 16) for name in names if HISTORY.fullmatch(name)}
        taken = (own, highest, last.highest, *with_history)
        highest = max(number for number in taken if number <= own + MOST_SKIPPED)
        self._record_in_etcd(keys, highest)
        if (last.timeline, last.highest) != (own, highest):
            _push_empty(Record(last.sequence + 1, own, highest).name)
            logging.info("timeline %s inscrite au dépôt ; numéros pris jusqu'à %s", own, highest)
        # A restore of the oldest backup looks for the history file of every later timeline.
        oldest = int(archived.oldest[:8], 16) if archived.oldest else own
        needed = set(range(oldest + 1, own + 1))
        _push_histories(own, needed - with_history)


def _push_histories(own: int, missing: set[int]) -> None:
    """Push missing history files: plain PostgreSQL stops looking at the first absent one."""
    branch = repository.local_branch(own)
    for number in sorted(missing, reverse=True):
        file = PGDATA / f"pg_wal/{number:08X}.history"
        if (file.parent / f"archive_status/{file.name}.ready").exists():
            return  # PostgreSQL's archiver is about to push it
        if not branch.holds(number, 0):
            _push_empty(file.name)
        elif file.exists():
            repository.push(file)


def _push_empty(name: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, name).touch()
        repository.push(Path(folder, name))

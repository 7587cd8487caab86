"""Read, from the primary's replication workers, which imports are stalled and if one more fits."""

from __future__ import annotations

import json
from dataclasses import dataclass

from citadelle.base.errors import CitadelleError
from citadelle.clients.postgres import run_sql
from citadelle.model.topology import Topology

SUBSCRIPTION = "citadelle_import"
# Tells whether the subscription `s` hears from its source, which answers every five minutes even
# when it is idle (docker/extension/subscriber.c). A new worker may have to wait while the source
# reads its WAL again. The apply worker reads nothing while a table that was just copied catches up.
# docker/watch/queries.yml has the same condition.
RECEIVES = """EXISTS (
  SELECT FROM pg_catalog.pg_stat_subscription AS w
  JOIN pg_catalog.pg_stat_activity AS a ON a.pid = w.pid
  WHERE w.subid = s.oid AND w.worker_type = 'apply'
    AND (w.received_lsn IS NOT NULL OR a.wait_event = 'LogicalApplyMain')
    AND (greatest(w.last_msg_receipt_time, a.backend_start) > now() - interval '6 min'
      OR a.wait_event = 'LogicalSyncStateChange'))"""
# A worker that fails is restarted every five seconds, so after an error only an older one counts.
IMPORTS = f"""
WITH steady AS (
  SELECT subid, worker_type FROM pg_stat_subscription JOIN pg_stat_activity USING (pid)
  WHERE backend_start < now() - interval '10 s')
SELECT json_build_array(d.datname,
  {RECEIVES} AND (e.apply_error_count = 0 OR (s.oid, 'apply') IN (TABLE steady)),
  (s.oid, 'table synchronization') NOT IN (TABLE steady) AND (e.sync_error_count > 0
    OR current_setting('max_logical_replication_workers')::int
      <= (SELECT count(*) FROM pg_subscription WHERE subenabled)))
FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid
JOIN pg_stat_subscription_stats e ON e.subid = s.oid
WHERE s.subname = '{SUBSCRIPTION}' ORDER BY d.datname;
"""  # noqa: S608  # ours
UNCOPIED = f"""
SELECT 1 FROM pg_subscription_rel JOIN pg_subscription s ON s.oid = srsubid
WHERE s.subname = '{SUBSCRIPTION}' AND srsubstate NOT IN ('s', 'r') LIMIT 1;
"""  # noqa: S608  # ours
# Each subscription keeps a worker and a replication origin (manual, 29.11). The copy of the tables
# needs one more worker and up to two origins, and the launcher is a background worker too.
# PostgreSQL 18 has a separate setting for the origins.
PLACES = """
SELECT json_build_array(
  least(current_setting('max_logical_replication_workers')::int - 1,
    current_setting('max_worker_processes')::int - 2,
    coalesce(current_setting('max_active_replication_origins', true),
      current_setting('max_replication_slots'))::int - 2),
  ARRAY(SELECT datname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
    WHERE subenabled ORDER BY 1));
"""
# `status` does not wait long for a primary that is frozen.
STATUS_SECONDS = 6


@dataclass(frozen=True)
class Places:
    """How many databases may follow another server at once, and those that do."""

    total: int
    taken_by: list[str]

    @property
    def full(self) -> bool:
        """Whether one more subscription would leave no worker to copy its tables."""
        return len(self.taken_by) >= self.total


def places(topology: Topology, leader: str) -> Places:
    """Return the places for subscriptions; raise CitadelleError if the settings leave none."""
    found = Places(*json.loads(run_sql(topology, leader, PLACES)))
    if found.total < 1:
        raise CitadelleError(
            "PostgreSQL n'a pas assez de processus pour un import : dans PG_SETTINGS, augmentez "
            "max_logical_replication_workers et max_worker_processes, puis « invoke up »."
        )
    return found


def stalled(topology: Topology, leader: str) -> list[str]:
    """Return the databases whose import receives nothing, or cannot copy one of its tables."""
    found = []
    for line in run_sql(topology, leader, IMPORTS, seconds=STATUS_SECONDS).splitlines():
        database, applies, cannot_copy = json.loads(line)
        if not applies or (cannot_copy and _has_uncopied_tables(topology, leader, database)):
            found.append(database)
    return found


def _has_uncopied_tables(topology: Topology, leader: str, database: str) -> bool:
    rows = run_sql(topology, leader, UNCOPIED, database=database, seconds=STATUS_SECONDS)
    return bool(rows.strip())

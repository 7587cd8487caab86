"""Drop a former primary's logical slots, so that PostgreSQL synchronises the new primary's.

A local slot of the same name would prevent that, and would also retain WAL for ever.
"""

from __future__ import annotations

import logging
from contextlib import suppress

import psycopg
from failover.others import touched_within

from monitor.node import PGDATA, Node

PERIOD_SECONDS, UNUSED_SECONDS = 3.0, 30.0
# The node must be streaming, because a primary that restarts in place is briefly a standby too.
DROP = """
SELECT slot_name, pg_drop_replication_slot(slot_name) FROM pg_replication_slots
WHERE failover AND NOT synced AND NOT active
  AND EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')
"""
STREAMING = "SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming'"
# A forced promotion leaves this file for docker/extension/slots.c. On a node that still follows a
# primary this much later, the promotion was given up.
FORCED, FORCED_SECONDS = PGDATA / "pg_replslot/invalidate", 60


def turn(node: Node) -> float:
    """Run one check; return the seconds until the next one."""
    with suppress(psycopg.Error), node.connect() as connection:  # the probe tells of a failure
        is_old = FORCED.exists() and not touched_within(FORCED, FORCED_SECONDS)
        if is_old and connection.execute(STREAMING).rowcount:
            FORCED.unlink(missing_ok=True)
        if connection.execute("SHOW wal_level").fetchall()[0]["wal_level"] != "logical":
            return UNUSED_SECONDS
        for row in connection.execute(DROP):
            logging.info("slot %s : remplacé par une copie de celui du primaire", row["slot_name"])
    return PERIOD_SECONDS

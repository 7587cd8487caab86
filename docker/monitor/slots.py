"""Drop a former primary's logical slots, so that PostgreSQL synchronises the new primary's.

A local slot of the same name would prevent that, and would also retain WAL for ever.
"""

from __future__ import annotations

import logging
from contextlib import suppress

import psycopg

from monitor.node import Node

PERIOD_SECONDS, UNUSED_SECONDS = 3.0, 30.0
# The node must be streaming, because a primary that restarts in place is briefly a standby too.
DROP = """
SELECT slot_name, pg_drop_replication_slot(slot_name) FROM pg_replication_slots
WHERE failover AND NOT synced AND NOT active
  AND EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')
"""


def turn(node: Node) -> float:
    """Run one check; return the seconds until the next one."""
    with suppress(psycopg.Error), node.connect() as connection:  # the probe tells of a failure
        if connection.execute("SHOW wal_level").fetchall()[0]["wal_level"] != "logical":
            return UNUSED_SECONDS
        for row in connection.execute(DROP):
            logging.info("slot %s : remplacé par une copie de celui du primaire", row["slot_name"])
    return PERIOD_SECONDS

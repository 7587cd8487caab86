"""A former primary gives up its logical slots: PostgreSQL then copies the new primary's.

It would not while one of the same name is there, which would also keep WAL for ever.
"""

from __future__ import annotations

import logging
from contextlib import suppress

import psycopg

from monitor.node import Node

PERIOD_SECONDS, UNUSED_SECONDS = 3.0, 30.0
# Only behind another primary: one that restarts in place is a standby for a moment.
DROP = """
SELECT slot_name, pg_drop_replication_slot(slot_name) FROM pg_replication_slots
WHERE failover AND NOT synced AND NOT active
  AND EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')
"""


def turn(node: Node) -> float:
    """Look once; return the seconds until the next look."""
    with suppress(psycopg.Error), node.connect() as connection:  # the probe tells of a failure
        if connection.execute("SHOW wal_level").fetchall()[0]["wal_level"] != "logical":
            return UNUSED_SECONDS
        for row in connection.execute(DROP):
            logging.info("slot %s : remplacé par une copie de celui du primaire", row["slot_name"])
    return PERIOD_SECONDS

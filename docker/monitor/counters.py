"""Rebuild the tables' counters after a promotion or a crash, so that autovacuum sees dead rows.

PostgreSQL does not replicate them: a new primary's are empty, or date from when it last led.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress

import psycopg

from citadelle.shared.dumps import TEMPORARY_PATTERN
from monitor.node import Node

PERIOD_SECONDS = 10.0
# This delay lets the clients and the standbys reconnect first.
SETTLE_SECONDS = 15.0
PAUSE_SECONDS = 0.05
# A timeline's history file is written at its promotion; a crash resets every counter.
SINCE = """
SELECT greatest(stats_reset, (pg_stat_file(format('pg_wal/%s.history',
  left(pg_walfile_name(pg_current_wal_lsn()), 8)), true)).modification) AS since
FROM pg_stat_bgwriter WHERE NOT pg_is_in_recovery()
"""
# A session would keep a load or a restore from renaming its temporary database.
DATABASES = f"""
SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate
  AND datconnlimit NOT IN (0, -2) AND datname !~ '{TEMPORARY_PATTERN}' ORDER BY oid
"""  # noqa: S608  # a constant
# A new, empty table is left alone: the planner would trust that it stays empty.
TABLES = """
SELECT oid FROM pg_class WHERE relkind IN ('r', 'm') AND relpersistence = 'p' AND oid >= 16384
  AND CASE WHEN reltuples < 0 THEN pg_relation_size(oid) > 0 ELSE true END
  AND greatest(pg_stat_get_last_analyze_time(oid), pg_stat_get_last_autoanalyze_time(oid),
    '-infinity') < %s
ORDER BY relpages DESC
"""
# This is autovacuum's own pace. An index's function may never return.
THROTTLE = "SET vacuum_cost_delay = '2ms'; SET lock_timeout = '1s'; SET statement_timeout = '10min'"
ANALYZE = "DO $$ BEGIN EXECUTE format('ANALYZE (SKIP_LOCKED) %s', {}::oid::regclass); END $$"
# A table that was locked or that failed is tried again at the next turns, up to this many.
TRIES = 6


class Counters:
    """Analyze, one at a time, the tables that this primary has no counters for."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self._since: object = None
        self._tries_left = 0

    def turn(self) -> float:
        """Run one check; return the seconds until the next one."""
        with suppress(psycopg.Error):  # the probe tells of a failure
            with self.node.connect() as connection:
                row = connection.execute(SINCE).fetchone()
                names = [one["datname"] for one in connection.execute(DATABASES)]
            if row and row["since"] != self._since:
                self._since, self._tries_left = row["since"], TRIES
                return SETTLE_SECONDS
            if row and self._tries_left:
                unfinished = False
                for name in names:
                    if self._analyze(name):
                        unfinished = True
                self._tries_left = self._tries_left - 1 if unfinished else 0
        return PERIOD_SECONDS

    def _analyze(self, database: str) -> bool:
        """Analyze a database's tables, and tell whether some remain."""
        with suppress(psycopg.Error), self.node.connect(database=database) as connection:
            connection.execute(THROTTLE)
            tables = connection.execute(TABLES, [self._since]).fetchall()
            for table in tables:
                with suppress(psycopg.DatabaseError):
                    connection.execute(ANALYZE.format(int(table["oid"])).encode())
                if connection.broken:
                    return True
                time.sleep(PAUSE_SECONDS)
            left = len(connection.execute(TABLES, [self._since]).fetchall())
            if done := len(tables) - left:
                logging.info("base %r : compteurs de %d tables refaits", database, done)
            return bool(left)
        logging.warning("base %r : illisible, ses compteurs ne sont pas refaits", database)
        return True

"""Check that a client could connect and commit here, without writing WAL on an idle cluster."""

from __future__ import annotations

import http.client
import os
import re
import tempfile
import time
from typing import IO

import psycopg
from failover.others import PROBE_PASSED
from psycopg.rows import DictRow

from monitor.node import PGDATA, Connection, Node

PERIOD_SECONDS = 2.0
# A slow login still counts: the failover timeout of .env judges it, not a connection timeout.
LOGIN_SECONDS = 1800
# These errors mean a saturated server. A failover would not help: the standby would fill up too.
BUSY = re.compile("too many clients|connection slots|out of (shared )?memory")
# These errors point to damaged data, not to the settings or the load.
DAMAGE = re.compile(
    r"(?:FATAL|PANIC): +(?!.*Too many open files)(.*(?:could not (?:read|open|find|access status)"
    r"|invalid (?:page|data)|incorrect checksum|corrupt|cache lookup|zero page|not a btree"
    r"|not a valid data directory|catalog is missing|does not exist).*)"
)
REFUSALS = 3
# A refused login has no SQLSTATE. "The database system is…" only follows from another error.
SERVER_ERROR = re.compile(r"(?:FATAL|PANIC): ++(?!the database system is)(.*)")
# Together with the failover timeout, this is well beyond wal_sender_timeout (patroni.yml), after
# which a working walsender has dropped a silent standby.
WALSENDER_SECONDS = 3
STATE = """
SELECT pg_is_in_recovery() AS standby,
    CASE WHEN pg_is_in_recovery() THEN pg_last_wal_receive_lsn()
        ELSE pg_current_wal_flush_lsn() END AS flushed,
    ARRAY(SELECT DISTINCT lower(wait_event) FROM pg_stat_get_activity(NULL)
        WHERE backend_type = 'client backend' AND wait_event IS NOT NULL) AS waits,
    (SELECT min(reply_time) FROM pg_stat_get_wal_senders() WHERE sync_state = 'sync') AS reply,
    (SELECT coalesce(sum(pg_stat_get_db_checksum_failures(oid)), 0)::bigint
        FROM (SELECT oid FROM pg_database UNION ALL SELECT 0::oid) AS d) AS checksum_failures
"""
COMMIT = "SELECT pg_logical_emit_message(true, 'citadelle', '')"


class Probe:
    """The probe, in its own thread since a disk may block it; ``step`` names the current check."""

    def __init__(self, node: Node) -> None:
        self.node, self.step = node, ""
        self.passes = self.checksum_failures = 0
        self.served = False  # as a primary, at the last pass
        self.passed = time.monotonic()
        self.waits = False  # the last refusal was that of a server that is full, or not open yet
        # PostgreSQL's error, once it has refused several sessions in a row for its data.
        self.refused, self._refusals = "", 0
        # PostgreSQL's answer to the last try, if that was an error.
        self.server_error = ""
        self._last: DictRow = {}
        self._replied = time.monotonic()
        self._file: IO[bytes] | None = None

    def turn(self) -> float:
        """Try once; return the seconds until the next try."""
        try:
            self._check()
        except (OSError, http.client.HTTPException, psycopg.Error) as error:
            message = str(error)
            answer = SERVER_ERROR.search(message)
            self.server_error = answer[1] if answer else ""
            if isinstance(error, psycopg.Error) and error.sqlstate:
                self.server_error = str(error.diag.message_primary)
            saturated = bool(BUSY.search(message))
            self.waits = saturated or "not yet accepting" in message
            if damage := DAMAGE.search(message):
                self._refusals += 1
                self.refused = damage[1][:200] if self._refusals >= REFUSALS else ""
            elif "the database system is" in message:  # it starts again, maybe on other data
                self.refused = ""
            if not saturated:  # a saturated server passes the probe
                return PERIOD_SECONDS
        self.refused, self._refusals = "", 0
        self.server_error = ""
        self.passed = time.monotonic()
        self.passes += 1
        PROBE_PASSED.touch()
        return PERIOD_SECONDS

    def _check(self) -> None:
        self.step = "PostgreSQL n'accepte plus de connexion"
        with self.node.connect(LOGIN_SECONDS) as connection:
            self.waits = False
            last = self._last
            self._last = connection.execute(STATE).fetchall()[0]
            self.checksum_failures = self._last["checksum_failures"]
            if self._last["flushed"] == last.get("flushed"):
                self._check_disk(connection)
        if not self._last["standby"]:
            self._check_walsender(last)
            self.step = "sa passerelle ne répond plus"
            self.node.ask(self.node.name, "/liveness")
        self.served = not self._last["standby"]

    def _check_disk(self, connection: Connection) -> None:
        """Test the disk when no WAL was flushed lately, to tell idle from blocked."""
        self.step = "son disque n'écrit plus"
        # The file is unnamed, so no backup copies it, and stays open, so no metadata is written.
        if self._file is None:
            self._file = tempfile.TemporaryFile(dir=PGDATA)  # noqa: SIM115  # it stays open
        os.pwrite(self._file.fileno(), b"\0", 0)
        os.fdatasync(self._file.fileno())
        if not self._last["standby"] and any(w.startswith("wal") for w in self._last["waits"]):
            self.step = "son WAL ne s'écrit plus"
            connection.execute(COMMIT)

    def _check_walsender(self, last: DictRow) -> None:
        """Raise TimeoutError if commits have waited too long without a reply from the standby."""
        self.step = "son walsender est bloqué"
        reply = self._last["reply"]
        no_new_reply = reply is not None and reply == last.get("reply")
        commits_wait = "syncrep" in self._last["waits"]
        if not (no_new_reply and commits_wait):
            self._replied = time.monotonic()
        if time.monotonic() > self._replied + WALSENDER_SECONDS:
            raise TimeoutError

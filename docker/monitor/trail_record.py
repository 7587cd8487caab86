"""Record when this node audits each table, so that `invoke trace` can prove its answer.

The record is beside the log, which a restore does not rewind and which outlives the node. Each
check yields a set of facts, and a line is added when that set changes. A file begins with all the
facts, and lasts a month. citadelle/observe/trail/record.py reads them.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import psycopg
from backup.repository import state_files
from log import log_files

from citadelle.shared import log_paths
from citadelle.shared.dumps import TEMPORARY_PATTERN
from citadelle.shared.log_paths import TRAIL_CHECKED, TRAIL_RECORD
from monitor.node import Connection
from monitor.space import FULL_BYTES, LOGS_FILLED

# The pause is a hundred times as long as the check, within these limits.
SHORTEST_PAUSE, LONGEST_PAUSE, PAUSE_FACTOR = 10.0, 120.0, 100
BOOT = Path("/proc/sys/kernel/random/boot_id")
# This is on the engine's disk, like the logs of the machine's other containers.
SPOOL = Path(log_paths.SPOOL)
TIMEOUTS = "SET lock_timeout = '1s'; SET statement_timeout = '30s'; SET jit = off"

# A system identifier begins with the time of initdb. The command line has the value of pgaudit.log
# that clients get (docker/postgres/launch.py); this session has its own.
SERVER = """
SELECT system_identifier >> 32 AS created, pg_postmaster_start_time()::text AS started,
  pg_read_file('postmaster.opts') AS options
FROM pg_control_system()
"""
CLASSES = re.compile(r'"pgaudit\.log=([^"]*)"')
# A session would keep a load or a restore from renaming its temporary database.
DATABASES = f"""
SELECT datname, datallowconn,
  EXISTS (SELECT FROM pg_shdepend WHERE dbid = d.oid
    AND refobjid = to_regrole('citadelle_audit')) AS has_grants,
  EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) AS setting
    WHERE setdatabase IN (0, d.oid) AND setting LIKE 'pgaudit.%'
    AND setting <> 'pgaudit.log=all') AS is_overridden
FROM pg_database AS d
WHERE datconnlimit <> -2 AND datname !~ '^template[01]$|{TEMPORARY_PATTERN}'
"""  # noqa: S608  # a constant
# A row of pg_shdepend lasts as long as the role has a privilege on the table, so its xmin shows
# that the privilege was not revoked between two checks. Names keep the log's bytes.
CONTENTS = """
WITH grants AS (
  SELECT c.oid, array_agg(privilege_type) AS rights FROM pg_class AS c, aclexplode(relacl)
  WHERE grantee = to_regrole('citadelle_audit') GROUP BY c.oid
), versions AS (
  SELECT objid AS oid, xmin::text AS version FROM pg_shdepend
  WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
    AND classid = 'pg_class'::regclass AND objsubid = 0 AND refobjid = to_regrole('citadelle_audit')
), parents AS (
  SELECT inhrelid AS oid, string_agg(inhparent::text, ' ' ORDER BY inhseqno) AS parents
  FROM pg_inherits GROUP BY inhrelid
), facts (fact) AS (
  SELECT ARRAY['table', c.oid::text, nspname::text, relname::text, coalesce(parents, ''),
    concat_ws(',', CASE WHEN rights @> '{SELECT}' THEN 'read' END,
      CASE WHEN rights @> '{INSERT,UPDATE,DELETE}' THEN 'write' END), coalesce(version, '')]
  FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
  LEFT JOIN grants ON grants.oid = c.oid LEFT JOIN versions ON versions.oid = c.oid
  LEFT JOIN parents ON parents.oid = c.oid
  WHERE c.oid >= 16384 AND relkind IN ('r', 'p', 'v', 'm', 'f') AND relpersistence <> 't'
  UNION ALL
  SELECT ARRAY['trigger', xmin::text] FROM pg_event_trigger WHERE evtname = 'citadelle_audit'
)
SELECT convert_to(coalesce(json_agg(fact), '[]')::text, getdatabaseencoding()) AS facts FROM facts
"""

# A fact is its kind, its database or "" if it is about the node, then its values.
Fact = tuple[str, ...]


class TrailRecord:
    """Check the node's audit settings, in a thread of its own since a disk may block it."""

    def __init__(
        self, connect: Callable[..., Connection], directory: Path = log_files.DIRECTORY
    ) -> None:
        self._connect = connect
        self._directory = directory
        self._folder = directory / TRAIL_RECORD
        self._facts: set[Fact] = set()
        # This file holds those facts. There is none at first, or after a failed write.
        self._file: Path | None = None
        self._checked: float | None = None

    def turn(self, members: Collection[str], full_disks: Collection[str]) -> float:
        """Run one check; return the seconds until the next one."""
        began = time.monotonic()
        now = time.time()
        if self._checked is None:
            self._load()
        facts = self._server_facts() | {("member", "", name) for name in members}
        facts.add(("boot", "", BOOT.read_text(encoding="ascii").strip()))
        if "logs" in full_disks or self._has_filled():
            facts.add(("full", "", "postgresql"))
        if shutil.disk_usage(SPOOL).free < FULL_BYTES:
            facts.add(("full", "", "journal"))
        if logs := log_files.names(self._directory):
            facts.add(("file", "", logs[-1]))
        with suppress(OSError):  # on a full disk, the next line spans that time
            self._store(facts, now)
        pause = PAUSE_FACTOR * (time.monotonic() - began)
        return min(max(pause, SHORTEST_PAUSE), LONGEST_PAUSE)

    def _has_filled(self) -> bool:
        return LOGS_FILLED.exists() and LOGS_FILLED.stat().st_mtime > (self._checked or 0)

    def _load(self) -> None:
        """Go on with the last file, unless a power cut has damaged it."""
        self._folder.mkdir(mode=0o700, exist_ok=True)
        self._checked = state_files.stored(self._folder / TRAIL_CHECKED).get("time", 0)
        names = log_files.names(self._folder)
        if not names:
            return
        path = self._folder / names[-1]
        text = path.read_bytes()
        try:
            for change in map(json.loads, text.splitlines()):
                self._facts -= {*map(tuple, change["removed"])}
                self._facts |= {*map(tuple, change["added"])}
        except ValueError:
            return
        if text.endswith(b"\n"):
            self._file = path

    def _server_facts(self) -> set[Fact]:
        """Return what PostgreSQL audits. What cannot be read keeps its facts, marked as unread."""
        try:
            with self._connect() as connection:
                connection.execute(TIMEOUTS)
                server = connection.execute(SERVER).fetchall()[0]
                databases = connection.execute(DATABASES).fetchall()
        except psycopg.Error:
            return {("unread", ""), *(fact for fact in self._facts if _is_from_postgresql(fact))}
        pinned = CLASSES.findall(server["options"])
        classes = pinned[-1] if pinned else ""
        is_everywhere = "read" in classes or "write" in classes
        facts: set[Fact] = {("server", "", str(server["created"]), server["started"], classes)}
        for row in databases:
            name = row["datname"]
            if row["is_overridden"] or not (is_everywhere or row["has_grants"]):
                facts.add(("untraced", name))
            elif row["datallowconn"]:
                facts |= self._database_facts(name)
            else:
                facts |= self._unread(name)
        return facts

    def _database_facts(self, name: str) -> set[Fact]:
        try:
            with self._connect(database=name) as connection:
                connection.execute(TIMEOUTS)
                found = connection.execute(CONTENTS, binary=True).fetchall()[0]["facts"]
        except psycopg.Error:
            return self._unread(name)
        rows = json.loads(found.decode(errors="replace"))
        return {("traced", name), *((kind, name, *values) for kind, *values in rows)}

    def _unread(self, database: str) -> set[Fact]:
        return {("unread", database), *(fact for fact in self._facts if fact[1] == database)}

    def _store(self, facts: set[Fact], now: float) -> None:
        name = f"{datetime.fromtimestamp(now, UTC):{log_files.NAME}}.json"
        file, self._file = self._file, None
        if file is None or file.name[:7] < name[:7]:
            file = self._begin_file(name, facts, now)
        elif facts != self._facts:
            with file.open("a") as stream:
                stream.write(self._line(facts - self._facts, self._facts - facts, now))
                stream.flush()
                os.fsync(stream.fileno())
        self._file, self._facts = file, facts
        state_files.replace(self._folder / TRAIL_CHECKED, json.dumps({"time": now}))
        self._checked = now

    def _begin_file(self, name: str, facts: set[Fact], now: float) -> Path:
        """Write all the facts to a new last file, and delete those of months without a log."""
        names = log_files.names(self._folder)
        if names and names[-1] >= name:  # the clock has gone back
            name = f"{log_files.name_after(names[-1])}.json"
        state_files.replace(self._folder / name, self._line(facts, set(), now))
        oldest_log = min(log_files.names(self._directory), default="")
        for expired in [one for one in names if one <= oldest_log][:-1]:
            (self._folder / expired).unlink()
        return self._folder / name

    def _line(self, added: set[Fact], removed: set[Fact], now: float) -> str:
        """Return a change, which took place between the ``previous`` check and ``time``."""
        times = {"previous": self._checked, "time": now}
        return json.dumps(times | {"added": sorted(added), "removed": sorted(removed)}) + "\n"


def _is_from_postgresql(fact: Fact) -> bool:
    return fact[0] == "server" or fact[1] != ""

"""Make a role's or a database's new settings reach the pooler's new clients.

PgBouncer remembers the parameters of a pool's first server connection, and sets them on all later
ones; a reused connection also keeps the settings of its login. RECONNECT ends both and disconnects
no client, so it is sent to the entries that a change of pg_db_role_setting concerns.
"""

from __future__ import annotations

import configparser
import json
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field

from pgbouncer.console import (
    CONFIGURATION,
    CONSOLE,
    GAP_SECONDS,
    LOOKUP,
    SESSION_SECONDS,
    Console,
    account,
    connect,
    quoted,
)

Row = Mapping[str, str]
# A database, a role and their settings; an empty name stands for all.
Setting = tuple[str, str, str]

PERIOD_SECONDS, CALM_SECONDS = 2, 0.01
# The replicas get this long to replay a change.
REPLAY_SECONDS = 0.5
# The pools are read again after this many RECONNECT commands, since a login may have begun.
AT_ONCE = 20
CONNECTED = ("sv_active", "sv_idle", "sv_used", "sv_tested")
# The OIDs of pg_db_role_setting, and of pg_stat_get_tuples_inserted, _updated and _deleted.
CATALOG, COUNTERS = 2964, (1931, 1932, 1933)
SETTINGS = """
SELECT coalesce(json_agg(ARRAY[coalesce(datname, ''), coalesce(rolname, ''), md5(setconfig::text)]),
  '[]') AS settings
FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase
LEFT JOIN pg_roles r ON r.oid = setrole
"""


def concerned(changes: Iterable[Setting], entries: Sequence[Row], pools: Sequence[Row]) -> set[str]:
    """Return the entries that have a pool to which one of these settings applies."""
    scopes = {(database, role) for database, role, _ in changes}
    real = {row["name"]: row["database"] for row in entries}
    return {
        row["database"]
        for row in pools
        if scopes & {(d, r) for d in ("", real.get(row["database"])) for r in ("", row["user"])}
    }


def _with(pools: Sequence[Row], *states: str) -> set[str]:
    return {row["database"] for row in pools if any(int(row[state]) for state in states)}


@dataclass
class Watch:
    """The settings as last read, and the entries that are still to be reconnected."""

    known: set[Setting] = field(default_factory=set)
    stale: set[str] = field(default_factory=set)
    # While nothing is read, these are reconnected once, as soon as they have no connection.
    unwatched: set[str] = field(default_factory=set)
    counters: list[bytes] = field(default_factory=list)

    def follow(self, port: str) -> None:
        """Watch for as long as one session may last."""
        with connect(port) as console, ExitStack() as stack:
            end = time.monotonic() + SESSION_SECONDS
            lookup = None
            while time.monotonic() < end:
                entries = console.ask("SHOW DATABASES")
                pools = console.ask("SHOW POOLS")
                # While the primary is away, a query of ours would fail a login, and PgBouncer would
                # refuse the first client after its return. Unused entries start afresh instead.
                if _primary_answers(entries, pools):
                    lookup = lookup or stack.enter_context(connect(port, LOOKUP, *account()))
                    self.unwatched = {row["name"] for row in entries} - {CONSOLE, LOOKUP}
                    if self._may_have_changed(lookup):
                        self._read(lookup, entries, pools)
                else:
                    self._forget_unused(console, entries)
                self._reconnect(console)
                time.sleep(PERIOD_SECONDS)

    def _forget_unused(self, console: Console, entries: Sequence[Row]) -> None:
        """Reconnect only the entries that neither have nor await a server connection."""
        self.counters = []
        due = self.unwatched & {row["name"] for row in entries if row["paused"] != "1"}
        while due:
            pools = console.ask("SHOW POOLS")
            pooled = {row["database"] for row in pools}
            self.unwatched -= due - pooled  # an entry without a pool remembers nothing
            due &= pooled - _with(pools, *CONNECTED, "sv_login", "cl_waiting")
            for name in sorted(due)[:AT_ONCE]:
                console.ask(f"RECONNECT {quoted(name)}")
                due.remove(name)
                self.unwatched.remove(name)

    def _may_have_changed(self, lookup: Console) -> bool:
        """If pgAudit logs reads, check the statistics before querying; they may lag by 10 s."""
        if not any("read" in row["pgaudit.log"] for row in lookup.ask("SHOW pgaudit.log")):
            return True
        before, self.counters = self.counters, [lookup.call(one, CATALOG) for one in COUNTERS]
        return self.counters != before

    def _read(self, lookup: Console, entries: Sequence[Row], pools: Sequence[Row]) -> None:
        for row in lookup.ask(SETTINGS):
            found = {(database, role, text) for database, role, text in json.loads(row["settings"])}
            if found != self.known:
                self.stale |= concerned(found ^ self.known, entries, pools)
                self.known = found
                time.sleep(REPLAY_SECONDS)

    def _reconnect(self, console: Console) -> None:
        entries = console.ask("SHOW DATABASES") if self.stale else []
        self.stale &= {row["name"] for row in entries} - {CONSOLE, LOOKUP}
        due = self.stale - {row["name"] for row in entries if row["paused"] == "1"}
        # RECONNECT fails a login in progress, after which PgBouncer refuses clients for a moment.
        end = time.monotonic() + PERIOD_SECONDS
        while due and time.monotonic() < end:
            calm = due - _with(console.ask("SHOW POOLS"), "sv_login")
            for name in sorted(calm)[:AT_ONCE]:
                console.ask(f"RECONNECT {quoted(name)}")
                due.remove(name)
                self.stale.remove(name)
            if not calm:
                time.sleep(CALM_SECONDS)


def _primary_answers(entries: Sequence[Row], pools: Sequence[Row]) -> bool:
    ports = {row["port"] for row in entries if row["name"] == LOOKUP and row["paused"] != "1"}
    connected = _with(pools, *CONNECTED)
    return any(row["port"] in ports and row["name"] in connected for row in entries)


def main() -> None:
    """Watch for ever."""
    watch = Watch()
    while True:
        with suppress(OSError):  # PgBouncer starts, or files are being delivered
            file = configparser.RawConfigParser()
            file.read_string(CONFIGURATION.read_text(encoding="utf-8"))
            watch.follow(file["pools"]["port"])
        time.sleep(GAP_SECONDS)


if __name__ == "__main__":
    main()

"""End the sessions that PgBouncer has left behind a frozen HAProxy, and so release their locks.

That HAProxy passes nothing on, not even the end of a connection, and its kernel answers keepalives.
PostgreSQL would keep these sessions for as long as it stays frozen.
"""

from __future__ import annotations

import time
from contextlib import suppress

from pgbouncer.console import LOOKUP, Console, account, connect

PERIOD_SECONDS = 0.2
# PgBouncer loses each connection at its next keepalive; this covers several of them.
WATCH_SECONDS = 20
# PgBouncer learns a PID at the end of a login, which lasts server_connect_timeout at most.
LOGINS_ENDED = "SELECT extract(epoch FROM clock_timestamp() - interval '3 s') AS time"


def end_once(console: Console, lookup: Console) -> None:
    """End the primary's sessions that have this pooler's certificate but are not in its pools."""
    # The time is read first, so that a session opened after the list was made is too recent.
    for row in lookup.ask(LOGINS_ENDED):
        kept = ",".join(server["remote_pid"] for server in console.ask("SHOW SERVERS"))
        lookup.ask(f"SELECT citadelle.end_lost_sessions('{{{kept}}}', to_timestamp({row['time']}))")


def end_all(port: str) -> None:
    """End the lost sessions as they appear, after PgBouncer was told to leave its HAProxy."""
    deadline = time.monotonic() + WATCH_SECONDS
    while time.monotonic() < deadline:
        # The first query may be given a connection that leads to the frozen HAProxy.
        with (
            suppress(OSError),
            connect(port) as console,
            connect(port, LOOKUP, *account()) as lookup,
        ):
            while time.monotonic() < deadline:
                end_once(console, lookup)
                time.sleep(PERIOD_SECONDS)
        time.sleep(PERIOD_SECONDS)

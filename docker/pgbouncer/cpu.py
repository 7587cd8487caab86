"""Publish the share of a core that PgBouncer uses, for the alert PoolerSature.

The exporter lives in another container, cannot see this process, and exports only what the console
shows. The percentage therefore goes into max_user_connections, which it exports, on top of a number
that no role can reach, so that the setting limits nothing.
"""

from __future__ import annotations

import configparser
import os
import time
from contextlib import suppress
from pathlib import Path

from pgbouncer.console import CONFIGURATION, connect

PERIOD_SECONDS = 10
# config/watch/alertes.yml.j2 subtracts this number.
OFFSET = 1_000_000
STATUS = Path("/proc/1/stat")


def used_seconds(status: str) -> float:
    """Return a process's user and system time, from the text of its status (proc_pid_stat(5))."""
    user, system = status.rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def main() -> None:
    """Measure and publish for ever."""
    while True:
        start = time.monotonic()
        before = used_seconds(STATUS.read_text())
        time.sleep(PERIOD_SECONDS)
        share = (used_seconds(STATUS.read_text()) - before) / (time.monotonic() - start)
        with suppress(OSError):  # PgBouncer starts, or files are being delivered
            file = configparser.RawConfigParser()
            file.read_string(CONFIGURATION.read_text(encoding="utf-8"))
            with connect(file["pools"]["port"]) as console:
                console.ask(f"SET max_user_connections = {OFFSET + round(100 * share)}")


if __name__ == "__main__":
    main()

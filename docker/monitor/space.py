"""Measure the free space of the node's disks, in a thread of its own since a disk may block."""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path

from citadelle.shared import log_paths, thresholds
from monitor.node import PGDATA

PERIOD_SECONDS = 1.0
FOLDERS = {"data": PGDATA.parent, "wal": PGDATA / "pg_wal", "logs": Path(log_paths.POSTGRESQL_LOG)}
# PostgreSQL extends a table by up to 512 KiB at once, so writes fail before the last byte is used.
FULL_BYTES = 2**20
LOW_SHARE = thresholds.DISK_FREE_PERCENT.warning / 100
# A disk with this much free space is worth a failover, even if it is nearly full.
ROOM_BYTES = 2**30
# Its time is when the disk of the logs last became full. It outlives this process.
LOGS_FILLED = Path("/run/patroni/logs-filled")


class Space:
    """The last measures. They change rarely, as each change is written to etcd."""

    def __init__(self) -> None:
        self.full: list[str] = []
        self.low: list[str] = []
        self.has_room = False

    def turn(self) -> float:
        """Measure each disk; return the seconds until the next measure."""
        usage = {}
        for name, folder in FOLDERS.items():
            with suppress(OSError):  # a node that is being copied has no pg_wal
                usage[name] = shutil.disk_usage(folder)
        full = [name for name, disk in usage.items() if disk.free < FULL_BYTES]
        low = [name for name, disk in usage.items() if disk.free < LOW_SHARE * disk.total]
        if "logs" in full and "logs" not in self.full:
            LOGS_FILLED.touch()
        self.full, self.low = full, [name for name in low if name not in full]
        self.has_room = all(usage[name].free > ROOM_BYTES for name in low if name != "logs")
        return PERIOD_SECONDS

    def as_json(self) -> dict[str, object]:
        """Return what citadelle/observe/disks.py and the other nodes read."""
        filled = int(LOGS_FILLED.stat().st_mtime) if LOGS_FILLED.exists() else 0
        return {"full": self.full, "low": self.low, "room": self.has_room, "logs_filled": filled}

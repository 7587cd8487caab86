"""Choose the number of pgBackRest's processes, and read their progress."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from backup.repository.state_files import stored

LOCKS = Path("/tmp/pgbackrest")  # noqa: S108  # a tmpfs there
# Each process opens a connection, which the packet filters count (citadelle/deploy/context.py).
MOST_PROCESSES = 8


def transferred(group: int) -> int:
    """Return the bytes that the processes of a group have read."""
    total = 0
    for counters in Path("/proc").glob("[0-9]*/io"):
        with contextlib.suppress(OSError):
            if os.getpgid(int(counters.parent.name)) == group:
                total += int(counters.read_text().split()[1])
    return total


def processes() -> str:
    """Return pgBackRest's option for as many processes as the machine has cores."""
    cores = len(os.sched_getaffinity(0))
    count = min(max(cores, 2), MOST_PROCESSES)
    return f"--process-max={count}"


def copied(command: str) -> dict[str, int]:
    """Return the bytes that a backup or a restore has done, and their total, from its lock."""
    found = next(map(stored, LOCKS.glob(f"main*-{command}*.lock")), {})
    return {"done": found.get("szCplt", 0), "total": found.get("sz", 0)}

"""Choose the number of pgBackRest's processes, and read their progress."""

from __future__ import annotations

import contextlib
import os
import subprocess
from pathlib import Path

from backup.repository.state_files import stored

from citadelle.shared import repository_layout

LOCKS = Path(repository_layout.LOCK_PATH)
PROCESS_MAX = Path(__file__).parents[1] / "process-max"


def transferred(group: int) -> int:
    """Return the bytes that the processes of a group have read."""
    total = 0
    for counters in Path("/proc").glob("[0-9]*/io"):
        with contextlib.suppress(OSError):
            if os.getpgid(int(counters.parent.name)) == group:
                total += int(counters.read_text().split()[1])
    return total


def processes() -> str:
    """Return pgBackRest's option for its number of processes."""
    return subprocess.check_output(PROCESS_MAX, text=True).strip()


def copied(command: str) -> dict[str, int]:
    """Return the bytes that a backup or a restore has done, and their total, from its lock."""
    found = next(map(stored, LOCKS.glob(f"main*-{command}*.lock")), {})
    return {"done": found.get("szCplt", 0), "total": found.get("sz", 0)}

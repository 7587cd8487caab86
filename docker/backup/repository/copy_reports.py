"""Read what the off-site copies report, without trusting their containers."""

from __future__ import annotations

import contextlib
import math
import re
import time
from pathlib import Path
from typing import Any

from backup.repository import expiry, stanzas

from citadelle.shared import repository_layout
from citadelle.shared.repository_records import BackupRow, CopyStatus, Gap

# mirror.py writes the status of the off-site copies here.
COPIES = Path(repository_layout.COPIES_PATH)
# A name in that status is kept only if it has this form, and this many files are shown.
COPIED_NAME = re.compile(r"\w[\w.-]{0,200}(/\w[\w.-]{0,200}){0,9}", re.ASCII)
SHOWN_FILES = 10


def copy_status(told: dict[str, Any]) -> CopyStatus:
    """Sanitise the status written by a mirror container, which talks to an outside server."""

    def bounded(name: str) -> float:
        value = told.get(name)
        return value if isinstance(value, int | float) and 0 < value <= time.time() else 0

    def text(name: str) -> str:
        return ascii(told.get(name, "")).strip("'\"")[:400]

    # The next pass may be minutes away, so what has been repaired since the last one is left out.
    record = expiry.read()
    absent = (name for name in _reported(told, "lost") if not _changed_at(name))
    lost = [name for name in absent if not record.covers(name)]
    suspects = [
        name for name, at in _reported(told, "suspects").items() if 0 < _changed_at(name) < at
    ]
    damaged_info = [
        name
        for name, at in _reported(told, "damaged_info").items()
        if max(_changed_at(name), _changed_at(f"{name}.copy")) < at
    ]
    return {
        "lock": text("lock"),
        "error": text("error"),
        "date": bounded("date"),
        "complete": bounded("complete"),
        "read_back": bounded("read_back"),
        "days": bounded("days"),
        "lost": lost[:SHOWN_FILES],
        "lost_count": len(lost),
        "suspects": suspects[:SHOWN_FILES],
        "damaged_info": damaged_info[:SHOWN_FILES],
        "lost_archives": list(_reported(told, "lost_archives")),
    }


def replayable_until(told: dict[str, Any], backups: list[BackupRow], holes: list[Gap]) -> float:
    """Return when the gap began that a copy cannot cross, or infinity if there is none.

    The WAL that follows a gap or a major upgrade is of no use until the next backup has arrived.
    """
    arrived_labels = _reported(told, "arrived")
    copied = [backup["last"] for backup in backups if backup["label"] in arrived_labels]
    if not copied:
        return math.inf
    newest = max(backup["last"] for backup in backups)
    starts = (gap["since"] for gap in holes if max(copied) < gap["next"] <= newest)
    return min(starts, default=math.inf)


def _reported(told: dict[str, Any], field: str) -> dict[str, float]:
    """Return the valid names that a copy's workers list in a field, with their time if any."""
    found = {}
    with contextlib.suppress(AttributeError, TypeError, ValueError, OverflowError):
        for worker in told.get("workers", {}).values():
            names = worker.get(field, [])
            for name in filter(COPIED_NAME.fullmatch, names):
                found[name] = float(names[name]) if isinstance(names, dict) else 0
    return found


def _changed_at(name: str) -> float:
    """Return when a file of the repository last changed, or 0 if it is absent."""
    try:
        return (stanzas.ROOT / name).lstat().st_ctime
    except OSError:
        return 0

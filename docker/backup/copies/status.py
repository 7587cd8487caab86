"""Gather what the workers of an off-site copy report into the one file that keeper.py reads."""

from __future__ import annotations

import contextlib
import json
import threading
import time
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Any

from backup.repository import migration, stanzas
from backup.repository.retention import DAY_SECONDS
from backup.repository.state_files import replace, stored

# These are the workers. Only S3 has the last one.
WAL, BACKUPS, DUMPS, LOCKS = "wal", "backups", "dumps", "locks"
# A worker that sends large files may take this long before the copy counts as late.
SLOW_SECONDS = 2 * DAY_SECONDS
# A list of files is cut to this length, so that the status stays within what `stored` reads.
MOST_NAMES = 20_000


class Status:
    """The status of a copy. A worker's ``date`` is the start of its last successful pass."""

    def __init__(self, path: Path, workers: Iterable[str]) -> None:
        """Continue from the stored status."""
        before = stored(path)
        first = {"error": "", "created": time.time()}
        self._path = path
        self._mutex = threading.Lock()
        self._lock = {name: before[name] for name in ("lock", "days") if name in before}
        self._workers: dict[str, dict[str, Any]] = {
            name: first | migration.worker_status(before, name) for name in workers
        }

    def update(self, worker: str, **fields: object) -> None:
        """Record what a worker reports."""
        with self._mutex:
            self._workers[worker] |= fields
            errors = [one["error"] for one in self._workers.values() if one["error"]]
            summary = {
                "date": self._date(),
                "complete": min(one["date"] for one in self._workers.values()),
                "error": errors[0] if errors else "",
            }
            replace(self._path, json.dumps(summary | self._lock | {"workers": self._workers}))

    def record_lock(self, mode: str, days: float) -> None:
        """Record the lock that the bucket gives to a new object."""
        self._lock = {"lock": mode, "days": days}
        self.update(LOCKS)

    def record_suspects(self, worker: str, names: Collection[str]) -> dict[str, float]:
        """Record the files that differ from their copy; return since when each is unchanged."""
        before = self._workers[worker].get("suspects", {})
        suspects = {}
        for name in sorted(names)[:MOST_NAMES]:
            with contextlib.suppress(FileNotFoundError):  # it has expired meanwhile
                changed_at = (stanzas.ROOT / name).stat().st_ctime
                unchanged = changed_at < before.get(name, 0) <= time.time()
                suspects[name] = before[name] if unchanged else time.time()
        self.update(worker, suspects=suspects)
        return suspects

    def _date(self) -> float:
        """Return the date of the WAL, or that of a worker that fails or is too slow."""
        lock_unknown = LOCKS in self._workers and not self._lock
        if lock_unknown or not self._workers[BACKUPS]["date"]:
            return 0
        dates: list[float] = [self._workers[WAL]["date"]]
        for one in self._workers.values():
            last = one["date"] or one["created"]
            if one["error"] or last < time.time() - SLOW_SECONDS:
                dates.append(last)
        return min(dates)

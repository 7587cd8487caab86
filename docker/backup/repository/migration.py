"""Convert what an earlier release left in the repository and in its off-site copies.

No other program knows those formats. Backups and WAL are pgBackRest's, and never change.
"""

from __future__ import annotations

from typing import Any

from backup.repository import expiry, retention

from citadelle.shared.repository_records import State

# Up to release 1.3.0, a copy's unfinished uploads were in these folders.
FORMER_INCOMING = ("archive", "backup")


def record_expiry(known: State) -> None:
    """Record what a release up to 1.4.0 has expired, which the copies would take for lost."""
    if retention.full() or expiry.read().label:
        return
    backups = known["backups"]
    if retention.covers(backups, retention.older_than_retention(known)):
        retention.record(known, backups)


def worker_status(copy: dict[str, Any], worker: str) -> dict[str, Any]:
    """Return a worker's part of a copy's stored status, which had one date up to release 1.3.0."""
    return {"date": copy.get("date", 0), **copy.get("workers", {}).get(worker, {})}

"""Expire backups, even on a full disk, and never a sound one in favour of a damaged one."""

from __future__ import annotations

import configparser
import shutil
import subprocess
import time
from collections.abc import Sequence
from typing import Any

from backup import repository_files
from backup.archives import ARCHIVE, BACKUPS, CONFIGURATION, PGBACKREST, state

DAY_SECONDS = 86400
FULL_BYTES = 256 * 2**20


def sound(backup: dict[str, Any]) -> bool:
    """Tell whether a row of `archives.state` restores to good data of this cluster."""
    return not (backup["damage"] or backup["error"] or backup["abandoned"])


def expired(backups: Sequence[dict[str, Any]], since: float) -> int:
    """Return how many of the oldest backups no restore to a moment from ``since`` on needs."""
    old = (
        n for n, b in enumerate(backups) if b["type"] == "full" and b["stop"] < since and sound(b)
    )
    return max(old, default=0)


def full() -> bool:
    """Tell whether a disk of the repository has no room left."""
    return any(shutil.disk_usage(folder).free < FULL_BYTES for folder in (ARCHIVE, BACKUPS))


def expire() -> None:
    """Delete what is beyond BACKUP_KEEP; no backup may be under way."""
    settings = configparser.ConfigParser(interpolation=None)
    settings.read(CONFIGURATION)
    days, backups = settings.getint("global", "repo1-retention-full"), state()["backups"]
    count = expired(backups, time.time() - days * DAY_SECONDS)
    if full():
        # pgBackRest writes its list before it deletes anything.
        listed = {backup["label"] for backup in backups}
        partial = {folder.rpartition("/")[2] for folder in repository_files.unfinished()} - listed
        for label in (*partial, *(backup["label"] for backup in reversed(backups[:count]))):
            shutil.rmtree(BACKUPS / label, ignore_errors=True)
    if count:
        kept = sum(backup["type"] == "full" for backup in backups[count:])
        _expire(kept)


def forget(label: str) -> None:
    """Delete one backup, and those that depend on it."""
    _expire(1 + len(state()["backups"]), f"--set={label}")


def _expire(kept: int, *options: str) -> None:
    rule = ("--repo1-retention-full-type=count", f"--repo1-retention-full={kept}")
    argv = [*PGBACKREST, *rule, *options, "expire"]
    done = subprocess.run(argv, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode:
        raise OSError(done.stdout + done.stderr)

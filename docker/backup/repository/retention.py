"""Expire backups, even on a full disk, and never a sound one in favour of a damaged one."""

from __future__ import annotations

import configparser
import contextlib
import shutil
import subprocess
import time
from collections.abc import Sequence
from typing import Any

from backup.repository import file_list, stanzas
from backup.repository.contents import state

DAY_SECONDS = 86400
FULL_BYTES = 256 * 2**20


def sound(backup: dict[str, Any]) -> bool:
    """Tell whether a row of `contents.state` restores to good data of this cluster."""
    return not (backup["damage"] or backup["error"] or backup["abandoned"])


def expired(backups: Sequence[dict[str, Any]], since: float) -> int:
    """Return how many of the oldest backups no restore to a moment from ``since`` on needs."""
    # Everything before the last sound full backup that precedes ``since`` has expired.
    count = 0
    for index, backup in enumerate(backups):
        if backup["type"] == "full" and backup["stop"] < since and sound(backup):
            count = index
    return count


def full() -> bool:
    """Tell whether a disk of the repository has no room left."""
    disks = (stanzas.ROOT / part for part in ("archive", "backup"))
    return any(shutil.disk_usage(disk).free < FULL_BYTES for disk in disks)


def expire() -> None:
    """Delete what is beyond BACKUP_KEEP; no backup may be under way."""
    settings = configparser.ConfigParser(interpolation=None)
    settings.read(stanzas.CONFIGURATION)
    days = settings.getint("global", "repo1-retention-full")
    known = state()
    count = expired(known["backups"], time.time() - days * DAY_SECONDS)
    old, kept = known["backups"][:count], known["backups"][count:]
    if full():
        # pgBackRest needs free space to rewrite backup.info before it deletes anything.
        listed = [f"backup/{one['stanza']}/{one['label']}" for one in known["backups"]]
        partial = {*file_list.unfinished()} - {*listed}
        for folder in (*partial, *reversed(listed[:count])):
            shutil.rmtree(stanzas.ROOT / folder, ignore_errors=True)
    if old:
        for name in _unneeded(known, kept):
            _mark_expired(name)
    for name in stanzas.expired():
        _erase(name)
    if not old:
        return
    # Only the stanza that has both old and kept backups is left to pgBackRest. In any other, it
    # would delete the WAL that precedes the first backup.
    name = kept[0]["stanza"]
    if any(one["stanza"] == name for one in old):
        full_backups = [one for one in kept if one["stanza"] == name and one["type"] == "full"]
        _expire(name, len(full_backups))


def _mark_expired(name: str) -> None:
    marker = stanzas.backups(name) / stanzas.EXPIRED
    with contextlib.suppress(FileNotFoundError):  # renaming needs no free space
        marker.with_name("backup.info").replace(marker)
    marker.touch()


def _unneeded(known: dict[str, Any], kept: Sequence[dict[str, Any]]) -> set[str]:
    """Return the stanzas that hold nothing from the oldest kept backup on."""
    # A stanza after that backup's holds its WAL, even without a backup of its own.
    needed = min([known["stanza"], *(one["stanza"] for one in kept)])
    locked = (name for name, until in known["locked"].items() if 0 < until < kept[0]["start"])
    earlier = (name for name in known["stanzas"] if name < needed)
    return {*earlier, *locked} - {known["stanza"]}


def _erase(name: str) -> None:
    """Delete what is left of an expired stanza, but for its marker and the repository's state."""
    folder = stanzas.backups(name)
    (folder / stanzas.EXPIRED).write_bytes(b"")
    (folder / "backup.info.copy").unlink(missing_ok=True)
    for path in (stanzas.archive(name), *folder.glob("[0-9]*"), folder / "backup.history"):
        shutil.rmtree(path, ignore_errors=True)


def forget(label: str) -> None:
    """Delete one backup, and those that depend on it."""
    # The retention count exceeds the number of backups, so that no other one expires.
    _expire(stanzas.of_backup(label), 1 + len(state()["backups"]), f"--set={label}")


def _expire(name: str, kept: int, *options: str) -> None:
    rule = ("--repo1-retention-full-type=count", f"--repo1-retention-full={kept}")
    argv = [*stanzas.command(name), *rule, *options, "expire"]
    done = subprocess.run(argv, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode:
        raise OSError(done.stdout + done.stderr)

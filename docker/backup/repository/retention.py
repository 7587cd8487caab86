"""Expire backups, even on a full disk, and never a sound one in favour of a damaged one.

A backup is old only if both its date and the counted time say so (clocks.py).
"""

from __future__ import annotations

import configparser
import contextlib
import shutil
import subprocess
import time
from collections.abc import Collection, Sequence
from dataclasses import replace

from backup.archives import owed
from backup.repository import clocks, expiry, file_list, stanzas
from backup.repository.contents import state

from citadelle.shared.repository_layout import STANZA
from citadelle.shared.repository_records import BackupRow, State

DAY_SECONDS = 86400
FULL_BYTES = 256 * 2**20
# With a count that the backups do not reach, pgBackRest expires neither a backup nor any WAL.
KEEP_ALL = 9_999_999


def sound(backup: BackupRow) -> bool:
    """Tell whether a row of `contents.state` restores to good data of this cluster."""
    return not (backup["damage"] or backup["error"] or backup["abandoned"])


def _dates(known: State) -> dict[str, float]:
    """Return the end of each backup by label, and of each stanza that no key opens by name."""
    return {backup["label"]: backup["stop"] for backup in known["backups"]} | known["locked"]


def ages(known: State) -> dict[str, float]:
    """Return the counted age of those backups and stanzas. keeper.py keeps the count going."""
    return clocks.ages(stanzas.backups(STANZA) / "ages.json", _dates(known))


def older_than_retention(known: State) -> set[str]:
    """Return those that ended more than BACKUP_KEEP ago."""
    settings = configparser.ConfigParser(interpolation=None)
    settings.read(stanzas.CONFIGURATION)
    seconds = settings.getint("global", "repo1-retention-full") * DAY_SECONDS
    counted = ages(known)
    since = time.time() - seconds
    dated_before = (name for name, date in _dates(known).items() if date < since)
    return {name for name in dated_before if counted[name] >= seconds}


def _after_owed_archive(known: State) -> set[str]:
    """Return the backups and stanzas that ended after the instant of an archive still to be made.

    These do not count as old, so the backup that leads to that instant stays too.
    """
    backups = known["backups"]
    stops = [backup["stop"] for backup in backups if sound(backup)]
    counted = ages(known)
    # If the clock has jumped, a backup from before the jump still tells the true time.
    now = time.time()
    counted_now = min((one["stop"] + counted[one["label"]] for one in backups), default=now)
    instants = [*owed.instants(stops, now), *owed.instants(stops, counted_now)]
    if not instants:
        return set()
    return {name for name, date in _dates(known).items() if date > min(instants)}


def covers(backups: Sequence[BackupRow], old_labels: Collection[str]) -> bool:
    """Tell whether the first of these backups makes all the earlier ones unnecessary."""
    if not backups:
        return False
    first = backups[0]
    # pgBackRest deletes by label. After a repair, a later backup may depend on an earlier full one.
    labels = [backup["label"] for backup in backups if backup["stanza"] == first["stanza"]]
    is_old_full = first["type"] == "full" and first["label"] in old_labels
    return is_old_full and sound(first) and first["label"] == min(labels)


def expired(backups: Sequence[BackupRow], old_labels: Collection[str]) -> int:
    """Return how many of the oldest backups no restore within the retention needs."""
    count = 0
    for index, backup in enumerate(backups):
        if backup["label"] in old_labels and covers(backups[index:], old_labels):
            count = index
    return count


def full() -> bool:
    """Tell whether a disk of the repository has no room left."""
    disks = (stanzas.ROOT / part for part in ("archive", "backup"))
    return any(shutil.disk_usage(disk).free < FULL_BYTES for disk in disks)


def expire() -> None:
    """Delete what neither BACKUP_KEEP nor an archive needs; the caller holds the write lock."""
    known = state()
    old_labels = older_than_retention(known) - _after_owed_archive(known)
    count = expired(known["backups"], old_labels)
    old, kept = known["backups"][:count], known["backups"][count:]
    if full():
        _free_space(known["backups"], old)
    if old:
        for name in _unneeded(known, kept, old_labels):
            _mark_expired(name)
    for name in stanzas.expired():
        _erase(name)
    if not covers(kept, old_labels):
        return
    if full() and not old:  # the record would find no room, and nothing is deleted
        return
    oldest = kept[0]
    record(known, kept)
    # Only the stanza that has both old and kept backups is left to pgBackRest. In any other, it
    # would delete the WAL that precedes the first backup.
    if any(backup["stanza"] == oldest["stanza"] for backup in old):
        # pgBackRest counts the folders, which a loss or a repair may have changed since its list.
        labels = stanzas.finished_backups(oldest["stanza"])
        kept_full = [label for label in labels if label >= oldest["label"] and label.endswith("F")]
        run_expire(oldest["stanza"], len(kept_full))


def _free_space(listed: Sequence[BackupRow], old: Sequence[BackupRow]) -> None:
    """Delete the unfinished and the old backups: pgBackRest needs space before it deletes any."""

    def folder(backup: BackupRow) -> str:
        return f"backup/{backup['stanza']}/{backup['label']}"

    unfinished = set(file_list.unfinished()) - {folder(backup) for backup in listed}
    # A backup goes before those that it depends on.
    newest_first = [folder(backup) for backup in reversed(old)]
    for name in [*unfinished, *newest_first]:
        shutil.rmtree(stanzas.ROOT / name, ignore_errors=True)


def record(known: State, kept: Sequence[BackupRow]) -> None:
    """Record that the backups before these have expired, with the WAL that pgBackRest removes.

    For each version of PostgreSQL, that is the WAL before its first kept backup, or all of it if
    the version has no backup and a later one exists (removeExpiredArchive, in its expire.c).
    """
    stanza, label = kept[0]["stanza"], kept[0]["label"]
    first_segments: dict[str, str] = {}
    version = 0
    for backup in kept:
        if backup["stanza"] == stanza:
            version = backup["database"] - known["stanzas"][stanza]
            first_segments.setdefault(str(version), backup["first_wal"])
    for earlier in range(1, version):
        first_segments.setdefault(str(earlier), expiry.AFTER_ALL_WAL)
    before = expiry.read()
    forgotten = [later for later in before.forgotten if later > label]
    expiry.write(expiry.Record(stanza, label, first_segments, forgotten, before.removed_stanzas))


def _mark_expired(name: str) -> None:
    marker = stanzas.backups(name) / stanzas.EXPIRED
    with contextlib.suppress(FileNotFoundError):  # renaming needs no free space
        marker.with_name("backup.info").replace(marker)
    marker.touch()


def _unneeded(known: State, kept: Sequence[BackupRow], old_labels: Collection[str]) -> set[str]:
    """Return the stanzas that hold nothing from the oldest kept backup on."""
    # A stanza after that backup's holds its WAL, even without a backup of its own.
    first_needed = min([known["stanza"], *(backup["stanza"] for backup in kept)])
    unneeded = {name for name in known["stanzas"] if name < first_needed}
    # Of a stanza that no key opens, only the arrival of its last segment is known, if it has one.
    for name, last_arrival in known["locked"].items():
        if name in old_labels and 0 < last_arrival < min(kept[0]["start"], kept[0]["taken"]):
            unneeded.add(name)
    unneeded.discard(known["stanza"])
    return unneeded


def _erase(name: str) -> None:
    """Delete what is left of an expired stanza, but for its marker and the repository's state."""
    folder = stanzas.backups(name)
    (folder / stanzas.EXPIRED).write_bytes(b"")
    (folder / "backup.info.copy").unlink(missing_ok=True)
    for path in (stanzas.archive(name), *folder.glob("[0-9]*"), folder / "backup.history"):
        shutil.rmtree(path, ignore_errors=True)


def forget(label: str) -> None:
    """Delete one backup, and those that depend on it."""
    dependents = [backup["label"] for backup in state()["backups"] if label in backup["needs"]]
    before = expiry.read()
    expiry.write(replace(before, forgotten=[*before.forgotten, label, *dependents]))
    run_expire(stanzas.of_backup(label), KEEP_ALL, f"--set={label}")


def run_expire(name: str, kept: int, *options: str) -> None:
    """Have pgBackRest keep this many full backups of a stanza."""
    rule = ("--repo1-retention-full-type=count", f"--repo1-retention-full={kept}")
    argv = [*stanzas.command(name), *rule, *options, "expire"]
    done = subprocess.run(argv, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode:
        raise OSError(done.stdout + done.stderr)

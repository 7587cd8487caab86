"""Download an off-site copy little by little, and compare each byte with the repository.

A server's own checksum would not do: SFTP has none, and S3 returns the one that it was given.
A difference does not say which side is damaged, so the copy's file is replaced only once the
repository's is verified.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Mapping
from pathlib import Path

from backup.archives import storage
from backup.copies import rclone, rules
from backup.copies.rclone import File
from backup.copies.status import READ_BACK, Status
from backup.copies.target import Target
from backup.repository.contents import VERIFIED
from backup.repository.file_list import DUMPS, REPOSITORY
from backup.repository.retention import DAY_SECONDS
from backup.repository.state_files import stored

# The first round leaves time for the first upload. The others begin at most this often.
FIRST_ROUND_SECONDS, ROUND_SECONDS = DAY_SECONDS, 7 * DAY_SECONDS
# A pass reads this share of the daily volume, or a single larger file.
PASS_SHARE = 1 / 24


def _is_within(start: float, seconds: float) -> bool:
    """Tell whether a delay is still running; one that starts in the future is not."""
    return start <= time.time() < start + seconds


def next_batch(files: Mapping[str, File], last: tuple[float, str], limit: float) -> list[str]:
    """Return the files that follow the ``last`` one read, newest first: a restore needs those."""
    positions = sorted(((file.modified, name) for name, file in files.items()), reverse=True)
    batch: list[str] = []
    total = 0
    for modified, name in positions:
        if (modified, name) >= last:
            continue
        total += files[name].size
        if batch and total > limit:
            break
        batch.append(name)
    return batch


def _comparable(target: Target) -> dict[str, File]:
    """Return the files whose copy has their size. The other workers take care of the rest."""
    filters = rclone.only_below([*rules.EVERY_STANZA, DUMPS])
    copied = rclone.listing(target.folder, *filters)
    local = rclone.listing(REPOSITORY, *filters)
    return {n: file for n, file in local.items() if n in copied and copied[n].size == file.size}


def _sound_archive_files(names: Collection[str]) -> set[str]:
    """Return those of these files that belong to an archive, and have its manifest's checksum."""
    found = set()
    for archive in storage.listed():
        if archive.damage:
            continue
        for file, checksum in storage.files(archive.manifest).items():
            name = str(Path(DUMPS, archive.folder.name, file))
            if name in names and storage.checksum_of(archive.folder / file) == checksum:
                found.add(name)
    return found


class Reader:
    """The pass that reads the copy back. Its place in the round is kept in the status."""

    def __init__(self, status: Status, daily_bytes: float) -> None:
        """Take the status to report to, and the average volume that a day may download."""
        self._status = status
        self._daily_bytes = daily_bytes

    def read(self, target: Target) -> None:
        """Settle the differences after each verification, then continue the round."""
        state = self._status.of(READ_BACK)
        verification = stored(VERIFIED).get("sound")
        self._status.update(READ_BACK, verification=verification)
        if state.get("suspects") and verification != state.get("verification"):
            self._compare(target, state["suspects"].keys())
        if not _is_within(state.get("read_at", 0), state.get("pause", 0)):
            self._continue_round(target)

    def _continue_round(self, target: Target) -> None:
        state = self._status.of(READ_BACK)
        if not state.get("last"):
            too_new = _is_within(state["created"], FIRST_ROUND_SECONDS)
            if too_new or _is_within(state.get("began", 0), ROUND_SECONDS):
                return
            self._status.update(READ_BACK, began=time.time(), last=(math.inf, ""))
            state = self._status.of(READ_BACK)
        files, limit = _comparable(target), self._daily_bytes * PASS_SHARE
        batch = next_batch(files, tuple(state["last"]), limit)
        if batch:
            # The pause is recorded first, so that failures and restarts do not exceed the volume.
            days = sum(files[name].size for name in batch) / self._daily_bytes
            self._status.update(READ_BACK, read_at=time.time(), pause=days * DAY_SECONDS)
            self._compare(target, batch)
            last = files[batch[-1]].modified, batch[-1]
            if next_batch(files, last, limit):
                self._status.update(READ_BACK, last=last)
                return
        self._status.update(READ_BACK, last=None, whole=state["began"])

    def _compare(self, target: Target, names: Collection[str]) -> None:
        """Record which of these files differ from their copy, and send again the verified ones."""
        differing = rclone.differing(REPOSITORY, target.folder, names)
        if differing:
            # A file may have expired meanwhile, or the server may have been away for a moment.
            still_there = differing & _comparable(target).keys()
            differing = rclone.differing(REPOSITORY, target.folder, still_there)
        others = self._status.of(READ_BACK).get("suspects", {}).keys() - set(names)
        suspects = self._status.record_suspects(READ_BACK, others | differing)
        sound = (rules.verified(suspects) & differing) | _sound_archive_files(differing)
        target.overwrite(REPOSITORY, sound)
        target.purge_incoming()
        for name in sorted(sound):
            print(f"{name} était altéré dans la copie, et y a été remplacé", flush=True)
        self._status.record_suspects(READ_BACK, suspects.keys() - sound)

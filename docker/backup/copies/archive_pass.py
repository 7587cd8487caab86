"""Copy the monthly and yearly archives off site, one at a time.

An archive is sent only after its checksums are verified, and it leaves the copy only when
archives/collector.py has recorded its expiry.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping

from backup.archives import storage
from backup.archives.storage import DUMP, MANIFEST, RULES, Archive
from backup.copies import former, rclone
from backup.copies.former import folder_of
from backup.copies.rclone import File
from backup.copies.status import Status
from backup.copies.target import Target
from backup.repository.file_list import DUMPS, REPOSITORY

# A server may round the time of a file by this much.
ROUNDING_SECONDS = 2


def archive_names(files: Iterable[str]) -> set[str]:
    """Return the archives to which these files belong."""
    return {name for name in map(folder_of, files) if storage.FOLDER.fullmatch(name)}


def _is_outdated(name: str, local: File, copied: File | None) -> bool:
    """Tell whether a file has to be sent. One that was repaired may have a damaged copy too."""
    if copied is None or copied.size != local.size:
        return True
    rewritten = copied.modified + ROUNDING_SECONDS < local.modified <= time.time()
    return rewritten and not name.endswith(MANIFEST)  # no checksum covers all of a manifest


class DumpCopier:
    """The pass over the archives."""

    def __init__(self, status: Status) -> None:
        """Take the status to report to."""
        self._status = status
        # An archive with a wrong checksum is read again only after this time of its last change.
        self._refused: dict[str, float] = {}

    def copy(self, target: Target) -> None:
        """Remove the expired archives, report the lost ones, and send the new ones."""
        filters = rclone.only_below([DUMPS])
        copied = rclone.listing(target.folder, *filters)
        archives = storage.listed()
        local = rclone.listing(REPOSITORY, *filters)
        earlier = [name for files in former.archives(target.folder).values() for name in files]
        absent = archive_names([*copied, *earlier]) - {one.folder.name for one in archives}
        expired = absent & storage.expired()
        self._status.update(target.worker, lost_archives=sorted(absent - expired))
        target.remove([name for name in copied if folder_of(name) in expired])
        _copy_rules(target, local, copied, archive_names(copied) - expired)

        outdated = {n for n, file in local.items() if _is_outdated(n, file, copied.get(n))}
        suspects, failures = set(), []
        for archive in sorted(archives, key=lambda one: one.month, reverse=True):
            if archive.damage:
                continue  # archives/collector.py reports it
            folder = f"{DUMPS}/{archive.folder.name}"
            files = (*storage.files(archive.manifest), MANIFEST)
            names = outdated & {f"{folder}/{file}" for file in files}
            try:
                if names and not self._is_sound(archive):
                    suspects |= names
                    continue
                # The dump goes first, so that the copy shows no archive during its long upload.
                dump = names & {f"{folder}/{DUMP}"}
                target.overwrite(REPOSITORY, dump)
                target.overwrite(REPOSITORY, names - dump)
            except OSError as error:  # the other archives are still sent
                failures.append(error)
        self._status.record_suspects(target.worker, suspects)
        if failures:
            raise failures[0]
        target.purge_incoming()

    def _is_sound(self, archive: Archive) -> bool:
        changed = max((path.stat().st_ctime for path in archive.folder.glob("*")), default=0)
        if self._refused.get(archive.folder.name) == changed:
            return False
        expected = storage.files(archive.manifest)
        found = {name: storage.checksum_of(archive.folder / name) for name in expected}
        if unread := [name for name, checksum in found.items() if not checksum]:
            raise OSError(f"{unread[0]} ne se lit pas dans l'archive {archive.folder.name}")
        if found != expected:
            self._refused[archive.folder.name] = changed
        return found == expected


def _copy_rules(
    target: Target, local: Mapping[str, File], copied: Mapping[str, File], archives: set[str]
) -> None:
    """Send the rules. The earlier ones stay while an archive of the copy has no rule here."""
    ours = {name for name in local if folder_of(name) == RULES}
    theirs = {name for name in copied if folder_of(name) == RULES}
    keys = {storage.key(database) for database in storage.rules()}
    target.add(REPOSITORY, ours - theirs)
    if all(name.partition(".")[0] in keys for name in archives):
        target.remove(theirs - ours)

"""Copy the WAL and the backups off site, in two passes that run side by side.

The copy stays restorable throughout. A backup is listed there once its files and its WAL have
arrived, and what it makes obsolete is removed only then.
"""

from __future__ import annotations

import shutil
import tempfile
import threading
import time
from collections.abc import Collection, Mapping
from pathlib import Path

from backup.copies import rclone, rules
from backup.copies.rules import MANIFEST, info_file, info_files, is_sound_info, stanza_of
from backup.copies.status import BACKUPS, MOST_NAMES, WAL, Status
from backup.copies.target import Target
from backup.repository import file_list, migration, stanzas
from backup.repository.file_list import REPOSITORY

# pgBackRest writes an info file and its .copy within this delay.
REWRITE_SECONDS = 2


def usable_stanzas() -> list[str]:
    """Return the stanzas that have their info files. The copy of any other is left as it is."""
    present = stanzas.present()
    usable = [one for one in present if all((REPOSITORY / n).exists() for n in info_files(one))]
    if present and present[-1] not in usable:
        raise OSError(
            f"archive.info ou backup.info manque dans {present[-1]} ; "
            "lancez invoke backup.fetch --repair"
        )
    return usable


def copied_info(folder: str) -> dict[str, bytes]:
    """Return the info files of a copy. They pass through memory, hence the limit on their size."""
    names = rclone.listing(folder, rclone.INFO_FILES, "--max-size=16M")
    with tempfile.TemporaryDirectory() as local:
        rclone.run_on(names, "copy", rclone.IGNORE_ETAG, folder, local)
        paths = (path for path in Path(local).glob("*/*/*") if path.is_file())
        return {str(path.relative_to(local)): path.read_bytes() for path in paths}


def _local_info() -> dict[str, bytes]:
    """Return the info files, read a second time if pgBackRest may have been writing them."""
    found = file_list.lists()
    if all(is_sound_info(name, found) for name in found):
        return found
    time.sleep(REWRITE_SECONDS)
    return file_list.lists()


def _outdated_info(local: Mapping[str, bytes], copied: Mapping[str, bytes]) -> set[str]:
    """Return the info files to send: those that the copy lacks, and sound ones that changed."""
    changed = (name for name in local if local[name] != copied.get(name))
    return {name for name in changed if name not in copied or is_sound_info(name, local)}


def _has_backup(names: Collection[str]) -> bool:
    return any(name.endswith(f"/{MANIFEST}") for name in names)


def _send_info(target: Target, contents: Mapping[str, bytes], names: Collection[str]) -> None:
    with tempfile.TemporaryDirectory() as folder:
        for name in names:
            path = Path(folder, name)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(contents[name])
            shutil.copystat(REPOSITORY / name, path)
        target.overwrite(Path(folder), names)


class StanzaCopier:
    """The two passes over pgBackRest's files."""

    def __init__(self, status: Status, keep_days: int) -> None:
        """Take the status to report to, and the days for which SFTP keeps a removed file."""
        self._status = status
        self._keep_days = keep_days
        # This is held while WAL or info files are sent, and never while a backup is.
        self._sending_wal = threading.RLock()

    def copy_wal(self, target: Target) -> None:
        """Send the new WAL, with the info files that are needed to read it."""
        with self._sending_wal:
            usable = usable_stanzas()
            info = _local_info()
            folders = [f"archive/{stanza}" for stanza in usable]
            self._send_files(target, rclone.only_below(folders))
            # A new key or major version changes archive.info, and backup.info must agree with it.
            # It may then list a backup that is still being sent, which a restore skips.
            copied = copied_info(target.folder)
            outdated = _outdated_info(info, copied)
            changed = {stanza for stanza in usable if info_file("archive", stanza) in outdated}
            # An interruption may have left archive.info alone, and a fetch refuses such a copy.
            changed |= {stanza for stanza in usable if info_file("backup", stanza) not in copied}
            _send_info(target, info, [name for name in outdated if stanza_of(name) in changed])
            target.purge_incoming(*migration.FORMER_INCOMING)

    def copy_backups(self, target: Target) -> None:
        """Send the new backups, then the info files that list them, then remove what expired."""
        # This comes first, because nothing can be sent to a full server.
        target.purge_deleted(self._keep_days)
        usable = usable_stanzas()
        # The info files are read after the search for expired files, and before that for new ones.
        # So they list no backup that this pass removes, and none that it does not send.
        filters = rclone.only_below(rules.EVERY_STANZA)
        absent = self._compare(target, filters)
        labels = sorted(path.parent.name for path in REPOSITORY.glob(f"backup/*/*/{MANIFEST}"))
        info = {name: text for name, text in _local_info().items() if stanza_of(name) in usable}
        damaged = [n for one in usable for n in info_files(one) if not is_sound_info(n, info)]
        self._status.update(
            BACKUPS,
            lost=sorted(absent.lost)[:MOST_NAMES],
            damaged_info=dict.fromkeys(damaged, time.time()),
        )
        self._send_files(target, rclone.only_below([f"backup/{one}" for one in usable]))

        with self._sending_wal:
            copied = copied_info(target.folder)
            if outdated := _outdated_info(info, copied):
                self._list_backups(target, info, outdated)
        # A backup.info that could not be sent leaves the copy with its earlier list of backups.
        if not any(name.endswith("/backup.info") for name in damaged):
            self._status.update(BACKUPS, arrived=labels)
            target.remove(rules.absent(info, copied).expired)
            target.remove(absent.expired)
        target.purge_incoming()

    def _compare(self, target: Target, filters: list[str]) -> rules.Absent:
        """Return the files that only the copy has, and report a copy that has no backup yet."""
        copied = rclone.listing(target.folder, *filters)
        local = rclone.listing(REPOSITORY, *filters)
        if _has_backup(local) and not _has_backup(copied):
            # The stored date may be that of another server, or of a former repository's folder.
            self._status.update(BACKUPS, date=0)
        return rules.absent(local, copied)

    def _list_backups(self, target: Target, info: Mapping[str, bytes], names: set[str]) -> None:
        """Send the WAL that the new backups need, then the info files that list them."""
        self.copy_wal(Target(target.kind, target.folder, WAL))
        # If archive.info has changed meanwhile, `copy_wal` has sent newer files than these.
        latest, still_valid = file_list.lists(), []
        for name in names:
            archive_info = info_file("archive", stanza_of(name))
            if latest.get(archive_info) == info.get(archive_info):
                still_valid.append(name)
        _send_info(target, info, still_valid)

    def _send_files(self, target: Target, filters: list[str]) -> None:
        """Send the new files, and those that differ from their copy once they are verified."""
        # This comes before the listing, which would miss files of a backup that ends meanwhile.
        manifests = REPOSITORY.glob(f"backup/*/*/{MANIFEST}")
        finished = {str(path.parent.relative_to(REPOSITORY)) for path in manifests}
        copied = rclone.listing(target.folder, *filters)
        new = set()
        differing = set()
        for name, file in rclone.listing(REPOSITORY, *filters).items():
            backup = rules.BACKUP_FILE.fullmatch(name)
            if backup and backup["folder"] not in finished:
                continue
            if name not in copied:
                new.add(name)
            elif file.size != copied[name].size:
                differing.add(name)
        suspects = self._status.record_suspects(target.worker, differing)

        # A folder that has its manifest counts as a finished backup, so the manifests go last.
        new_manifests = {name for name in new if name.endswith(f"/{MANIFEST}")}
        target.add(REPOSITORY, new - new_manifests)
        target.add(REPOSITORY, new_manifests)
        if suspects:
            # They are recorded again, since one of them may have changed during a long upload.
            sound = rules.verified(self._status.record_suspects(target.worker, differing))
            target.overwrite(REPOSITORY, sound)
            self._status.record_suspects(target.worker, differing - sound)

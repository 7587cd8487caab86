"""Take back from an off-site copy what the running repository has lost, or knows to be damaged.

An archive is verified before it is put back. The backups and the WAL need the key, which this
container lacks, so citadelle/backup/fetch.py has them listed and verified afterwards.
"""

from __future__ import annotations

import filecmp
import os
import shutil
import time
from collections import defaultdict
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import TypedDict

from backup.archives import storage
from backup.archives.collector import WAL_BYTES
from backup.archives.sealed_dump import Manifest
from backup.archives.storage import MANIFEST, RULES, Archive
from backup.archives.timetable import Rule
from backup.copies import archive_pass, fetch, former, rclone, rules
from backup.copies.rclone import File
from backup.copies.stanza_passes import copied_info
from backup.copies.target import own_folder
from backup.repository import expiry, stanzas, write_lock
from backup.repository.contents import CHECKED, MADE, VERIFIED
from backup.repository.file_list import DUMPS, REPOSITORY
from backup.repository.state_files import stored
from backup.repository.wal_index import SEGMENT

# Downloads wait here, where neither the copies nor the PostgreSQL nodes reach them.
STAGING = REPOSITORY / "backup/repair.tmp"


class Copy:
    """The files of this repository's copy, as it is now or as it was at some time."""

    def __init__(self, kind: str, at: float | None) -> None:
        """List the copy."""
        self.filters = rclone.only_below([*rules.EVERY_STANZA, DUMPS])
        self.files: dict[str, File] = {}
        self._places: dict[str, str] = {}
        listings = former.archives(own_folder())
        for place in fetch.places(kind, own_folder(), at):
            listings[place] = rclone.listing(place, *self.filters)
        for place, files in listings.items():
            for name, file in files.items():
                if ".." not in name.split("/"):
                    self.files[name], self._places[name] = file, place

    def download(self, names: Collection[str]) -> None:
        """Download to STAGING those of these files that the copy has."""
        names = [name for name in names if name in self.files]
        needed = sum(self.files[name].size for name in names) + WAL_BYTES
        if names and shutil.disk_usage(STAGING).free < needed:
            raise OSError(f"il faut {needed // 2**20} Mio libres sur le disque du dépôt")
        for place in {self._places[name] for name in names}:
            with rclone.selection([n for n in names if self._places[n] == place]) as option:
                rclone.download(place, STAGING, option)


class Repaired(TypedDict):
    """How many files and archives were put back, and the archives that could not be."""

    files: int
    archives: int
    failed: list[str]


def repair(kind: str, at: float | None) -> Repaired:
    """Take back from a copy, optionally as of a time, what is lost or damaged."""
    if not MADE.exists():
        raise OSError("le dépôt est vide ; relancez sans --repair")
    shutil.rmtree(STAGING, ignore_errors=True)
    STAGING.mkdir()
    try:
        copied = copied_info(own_folder())
        with write_lock.held():
            files = _repair_info(copied)
        copy = Copy(kind, at)
        if not copy.files:
            raise OSError("cette copie n'a aucun fichier de ce dépôt")
        files += _repair_stanzas(copy)
        _repair_rules(copy)
        archives = storage.listed()
        names = archive_pass.archive_names(n for n in copy.files if n.startswith(f"{DUMPS}/"))
        lost = storage.not_remade(storage.lost(names), archives)
        wanted = [*(one for one in archives if one.damage), *lost]
        failed = []
        for archive in wanted:
            if not _repair_archive(copy, archive):
                failed.append(archive.folder.name)
            shutil.rmtree(STAGING / DUMPS, ignore_errors=True)
        return {"files": files, "archives": len(wanted) - len(failed), "failed": failed}
    finally:
        shutil.rmtree(STAGING, ignore_errors=True)


def _install(name: str) -> None:
    """Move a downloaded file to its place, atomically even if that is on the other volume."""
    path = REPOSITORY / name
    if path.resolve() != path:  # a compromised PostgreSQL may leave links among the WAL
        raise OSError(f"{name} passe par un lien symbolique, à retirer du dépôt")
    path.parent.mkdir(parents=True, exist_ok=True)
    beside = path.with_name(f"{os.urandom(8).hex()}.tmp")
    try:
        shutil.move(STAGING / name, beside)
        storage.sync(beside)
        beside.replace(path)
    finally:
        beside.unlink(missing_ok=True)
    storage.sync(path.parent)


def _repair_info(copied: Mapping[str, bytes]) -> int:
    """Put back an info file or its .copy, if the other is gone too or shows the copy is current."""
    record = expiry.read()
    kept = {rules.stanza_of(name) for name in copied if not record.covers(name)}
    names = [
        n for one in sorted(kept) if stanzas.NAME.fullmatch(one) for n in rules.info_files(one)
    ]
    repaired = 0
    for name in names:
        pair = (name, f"{name}.copy")
        local = {
            one: (REPOSITORY / one).read_bytes() for one in pair if (REPOSITORY / one).is_file()
        }
        if not rules.is_sound_info(name, copied):
            continue
        # An empty or truncated file begins as its copy does, and no other version has that salt.
        others = [content for content in local.values() if not copied[name].startswith(content)]
        if others and copied[name] not in local.values():
            continue
        for one in pair:
            if local.get(one) != copied[name]:
                (STAGING / one).parent.mkdir(parents=True, exist_ok=True)
                (STAGING / one).write_bytes(copied[name])
                _install(one)
                repaired += 1
    return repaired


def wanted_files(local: Mapping[str, File], copied: Mapping[str, File]) -> set[str]:
    """Return the lost files of pgBackRest, and those that its checks have found damaged."""
    verified = stored(VERIFIED)
    checked = stored(CHECKED)
    segments = {*verified.get("wal", ()), *checked.get("wal", ())}
    labels = {*verified.get("backups", ()), *checked.get("backups", ())}
    lost = rules.absent(local, copied).lost
    # pgBackRest refuses to read a segment that it has twice, with two checksums.
    present = {name.rpartition("-")[0] for name in local if SEGMENT.fullmatch(Path(name).name)}
    wanted = {name for name in lost if name.rpartition("-")[0] not in present}
    wanted.update(name for name in checked.get("histories", ()) if name in copied)
    damaged_backups = defaultdict(list)
    for name in copied:
        backup = rules.BACKUP_FILE.fullmatch(name)
        if backup and backup["label"] in labels:
            damaged_backups[backup["label"]].append(name)
        elif name in local and name.split("/", 2)[2] in segments:
            wanted.add(name)
        elif name in local and local[name].size == 0 < copied[name].size:
            wanted.add(name)  # `pgbackrest verify` may stop at an empty file, and name nothing
    for names in damaged_backups.values():
        # The checks name a backup and not its file. Unless a size tells which, any may be damaged.
        incomplete = [n for n in names if n not in local or local[n].size < copied[n].size]
        wanted.update(incomplete or (n for n in names if local[n].size == copied[n].size))
    return wanted


def _repair_stanzas(copy: Copy) -> int:
    copied = {name: file for name, file in copy.files.items() if not name.startswith(f"{DUMPS}/")}
    wanted = wanted_files(rclone.listing(REPOSITORY, *copy.filters), copied)
    copy.download(wanted)
    with write_lock.held():
        record = expiry.read()  # the retention may have run during the download
        return _install_changed([name for name in wanted if not record.covers(name)])


def _install_changed(wanted: Collection[str]) -> int:
    repaired = 0
    # A folder that has its manifest counts as a finished backup, so the manifests go last.
    for name in sorted(wanted, key=lambda name: name.endswith(rules.MANIFEST)):
        path = REPOSITORY / name
        if path.is_file() and filecmp.cmp(STAGING / name, path, shallow=False):
            (STAGING / name).unlink()
        else:
            _install(name)
            repaired += 1
    return repaired


def _repair_rules(copy: Copy) -> None:
    """Put back the rules that the repository has lost, without which archives never expire."""
    names = sorted(name for name in copy.files if name.startswith(f"{DUMPS}/{RULES}/"))
    copy.download(names)
    copied: dict[str, Rule] = {}
    for name in names:
        copied |= storage.read_rules(STAGING / name)
    local = storage.rules()
    # A rule from outside counts as just changed, so that it deletes nothing for some days.
    lost = {
        database: rule._replace(since=0, changed=int(time.time()))
        for database, rule in copied.items()
        if database not in local
    }
    if lost:
        storage.record(local | lost, STAGING)


def _repair_archive(copy: Copy, archive: Archive) -> bool:
    """Put an archive back; return False, with nothing changed, if that would not make it sound."""
    folder = f"{DUMPS}/{archive.folder.name}"
    copy.download([f"{folder}/{MANIFEST}"])
    # Either manifest may be the damaged file.
    both = (archive.manifest, storage.checked(stored(STAGING / folder / MANIFEST)))
    manifests = [one for one in both if one and _describes(one, archive.folder)]
    if not manifests:
        return False
    expected = [storage.files(one) for one in manifests]
    found, downloaded = {}, []
    for file in expected[0]:
        found[file] = storage.checksum_of(archive.folder / file)
        if all(found[file] != checksums[file] for checksums in expected):
            copy.download([f"{folder}/{file}"])
            found[file] = storage.checksum_of(STAGING / folder / file)
            downloaded.append(file)
    if found not in expected:
        return False
    if manifests[expected.index(found)] != archive.manifest:
        downloaded.append(MANIFEST)
    for file in downloaded:
        if (archive.folder / file).exists():
            # The new time has it sent again, in case a copy has received the damaged bytes.
            (STAGING / folder / file).touch()
        _install(f"{folder}/{file}")
    storage.clear_damage(archive)
    return True


def _describes(manifest: Manifest, folder: Path) -> bool:
    """Tell whether a manifest has the database and the checksum that a folder is named after."""
    key, _, digest = folder.name.split(".")
    return key == storage.key(manifest["database"]) and manifest["sha256"].startswith(digest)

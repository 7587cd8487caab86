"""Decide, without the repository's key, which of pgBackRest's files are sound, expired or lost.

A file's name is its path in the repository, such as archive/STANZA/VERSION/FOLDER/SEGMENT or
backup/STANZA/LABEL/FILE.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import NamedTuple

from backup.repository import stanzas
from backup.repository.contents import CHECKED, VERIFIED
from backup.repository.state_files import stored
from backup.repository.timelines import HISTORY
from backup.repository.wal_index import SEGMENT

# Every file that pgBackRest encrypts starts with these bytes, and is made of blocks of this size.
ENCRYPTED, BLOCK_BYTES = b"Salted__", 16
MANIFEST = "backup.manifest"
BACKUP_FILE = re.compile(r"(?P<folder>backup/[^/]+/(?P<label>\d[^/]+))/.+")
WAL_FILE = re.compile(r"(?P<version>archive/[^/]+/[^/]+)/(?:[0-9A-F]{16}/)?(?P<file>[^/]+)")


class Absent(NamedTuple):
    """The files of a copy that the repository no longer has."""

    expired: set[str]
    lost: set[str]


def stanza_of(name: str) -> str:
    """Return the stanza of a file."""
    return name.split("/")[1]


def info_file(part: str, stanza: str) -> str:
    """Return the name of the info file in a stanza's ``archive`` or ``backup`` folder."""
    return f"{part}/{stanza}/{part}.info"


def info_files(stanza: str) -> list[str]:
    """Return the two info files without which a stanza is unusable."""
    return [info_file("archive", stanza), info_file("backup", stanza)]


def is_sound_info(name: str, contents: Mapping[str, bytes]) -> bool:
    """Tell whether an info file equals its .copy, to which pgBackRest writes the same bytes."""
    name = name.removesuffix(".copy")
    content = contents.get(name, b"")
    encrypted = content.startswith(ENCRYPTED) and len(content) % BLOCK_BYTES == 0
    return encrypted and content == contents.get(f"{name}.copy")


def verified(suspects: Mapping[str, float]) -> set[str]:
    """Return the files that `pgbackrest verify` has found sound since the time given for each."""
    sound_stanzas = stored(VERIFIED).get("sound", {})
    incomplete = stored(CHECKED).get("backups", {})
    found = set()
    for name, since in suspects.items():
        if backup := BACKUP_FILE.fullmatch(name):
            was_read = backup["label"] not in incomplete and not name.endswith(f"/{MANIFEST}.copy")
        else:
            was_read = bool(SEGMENT.fullmatch(name.rpartition("/")[2]))
        if was_read and sound_stanzas.get(stanza_of(name), 0) > since:
            found.add(name)
    return found


def absent(local: Collection[str], copied: Collection[str]) -> Absent:
    """Sort the files that only the copy has.

    The retention deletes whole backups and the oldest WAL. So a file is lost if its backup is still
    there, or if older WAL is.
    """
    oldest_segments = _oldest_segments(local)
    incomplete = stored(CHECKED).get("backups", {})
    expired_stanzas = stanzas.expired()
    found = Absent(set(), set())
    for name in copied:
        if name in local or (stanzas.ROOT / name).exists():
            continue
        backup = BACKUP_FILE.fullmatch(name)
        if stanza_of(name) in expired_stanzas:
            found.expired.add(name)
        elif backup and (folder := stanzas.ROOT / backup["folder"]).exists():
            # pgBackRest deletes the manifest first, so a folder without one may be expiring.
            if (folder / MANIFEST).exists() or backup["label"] in incomplete:
                found.lost.add(name)
        elif _follows_kept_wal(name, oldest_segments):
            found.lost.add(name)
        else:
            found.expired.add(name)
    return found


def _oldest_segments(names: Collection[str]) -> dict[str, str]:
    """Return the first segment in the folder of each version of PostgreSQL."""
    found: dict[str, str] = {}
    for name in names:
        wal = WAL_FILE.fullmatch(name)
        if wal and SEGMENT.fullmatch(wal["file"]):
            found[wal["version"]] = min(wal["file"], found.get(wal["version"], wal["file"]))
    return found


def _follows_kept_wal(name: str, oldest_segments: Mapping[str, str]) -> bool:
    wal = WAL_FILE.fullmatch(name)
    if not wal or wal["version"] not in oldest_segments:
        return False
    file, oldest = wal["file"], oldest_segments[wal["version"]]
    if HISTORY.fullmatch(file):
        return file[:8] >= oldest[:8]  # both names start with their timeline
    return bool(SEGMENT.fullmatch(file)) and file > oldest

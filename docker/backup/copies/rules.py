"""Decide, without the repository's key, which of pgBackRest's files are sound, expired or lost.

A file's name is its path in the repository, such as archive/STANZA/VERSION/FOLDER/SEGMENT or
backup/STANZA/LABEL/FILE.
"""

from __future__ import annotations

import re
import time
from collections.abc import Collection, Mapping
from typing import NamedTuple

from backup.repository import expiry, stanzas
from backup.repository.contents import CHECKED, VERIFIED
from backup.repository.state_files import stored
from backup.repository.timelines import HISTORY
from backup.repository.wal_index import SEGMENT

# Every file that pgBackRest encrypts starts with these bytes, and is made of blocks of this size.
ENCRYPTED, BLOCK_BYTES = b"Salted__", 16
MANIFEST = "backup.manifest"
BACKUP_FILE = re.compile(r"(?P<folder>backup/[^/]+/(?P<label>\d[^/]+))/.+")
# This pattern of rclone also matches a stanza that the repository has lost whole.
EVERY_STANZA = ("archive/main*", "backup/main*")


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
    """Return the files that a verification has found sound since the time given for each."""
    sound_stanzas = stored(VERIFIED).get("sound", {})
    checked = stored(CHECKED)
    incomplete = checked.get("backups", {})
    found = set()
    for name, since in suspects.items():
        file = name.rpartition("/")[2]
        if backup := BACKUP_FILE.fullmatch(name):
            was_read = backup["label"] not in incomplete and not name.endswith(f"/{MANIFEST}.copy")
        elif HISTORY.fullmatch(file):
            # A check that has read these files lists the damaged ones, even if there is none.
            was_read = "histories" in checked and name not in checked["histories"]
        else:
            was_read = bool(SEGMENT.fullmatch(file))
        # A verification that is dated in the future may be older than the damage.
        if was_read and since < sound_stanzas.get(stanza_of(name), 0) <= time.time():
            found.add(name)
    return found


def absent(local: Collection[str], copied: Collection[str]) -> Absent:
    """Sort the files that only the copy has. One that pgBackRest never writes is neither."""
    # The retention writes its record before it deletes, so the record is read last.
    names = [name for name in copied if name not in local and not (stanzas.ROOT / name).exists()]
    record = expiry.read()
    found = Absent(set(), set())
    for name in names:
        if record.covers(name):
            found.expired.add(name)
        elif expiry.BACKUP_FILE.fullmatch(name) or expiry.WAL_FILE.fullmatch(name):
            found.lost.add(name)
    return found

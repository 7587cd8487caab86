"""Date the archived WAL by its commits, which bear the primary's time, as a PITR's target does.

A file's own date only says when it arrived, by the repository's clock: after an outage, that may
be days after its last commit.
"""

from __future__ import annotations

import contextlib
import json
import re
import subprocess
import tempfile
from collections.abc import Iterable, Mapping
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from backup.repository import stanzas, timelines, wal_index
from backup.repository.state_files import replace, stored

from citadelle.shared.repository_layout import STANZA
from citadelle.shared.wal import SEGMENT_BYTES

COMMIT = re.compile(r"lsn: (\w+/\w+), prev \S+ desc: COMMIT (\S+ \S+) UTC")
WALDUMP = "/usr/lib/postgresql/{}/bin/pg_waldump"
# `invoke status` waits for a search, so it reads this many new segments at most. A later search
# goes on from there.
MOST_READ = 4


class Commit(NamedTuple):
    """A commit's position in the WAL, and its Unix time by the primary's clock."""

    position: int
    date: float


def in_file(major: str, segment: Path) -> list[Commit]:
    """Return the commits of a segment that this version of PostgreSQL wrote, in their order."""
    dump = [WALDUMP.format(major), "-rTransaction", str(segment)]
    # pg_waldump can exit with an error at the end of a lone segment; what it printed counts.
    output = subprocess.run(dump, env={"TZ": "UTC"}, capture_output=True, check=False).stdout
    return [
        Commit(timelines.lsn(position), datetime.fromisoformat(f"{date}Z").timestamp())
        for position, date in COMMIT.findall(output.decode(errors="replace"))
    ]


def last_in(offsets: Mapping[str, int], major: str, version: int, segment: str) -> float | None:
    """Return when a segment's last transaction was committed: 0 without any, None if unreadable.

    ``major`` is PostgreSQL's version, and ``version`` its number in the repository.
    """
    pattern = f"{major}-*/{segment[:16]}/{segment}-*.zst"
    files = [path for own, path, _ in wal_index.arrived(offsets, pattern) if own == version]
    if not files or not Path(WALDUMP.format(major)).exists():
        return None
    with tempfile.TemporaryDirectory() as scratch:
        wal = Path(scratch, segment)
        if not unpack(files[0], wal):
            return None
        commits = in_file(major, wal)
    return commits[-1].date if commits else 0


def unpack(file: Path, place: Path) -> bool:
    """Decrypt and decompress an archived segment; return False unless it is whole."""
    if not file.is_file() or file.stat().st_size > 2 * SEGMENT_BYTES:
        return False
    packed = subprocess.run(stanzas.read_command(file), capture_output=True, check=False)
    # A compromised PostgreSQL may have sent a file that expands without end.
    argv = ["prlimit", f"--fsize={SEGMENT_BYTES}", "zstd", "-dqfo", str(place)]
    unpacked = subprocess.run(argv, input=packed.stdout, capture_output=True, check=False)
    if packed.returncode or unpacked.returncode:
        return False
    return place.exists() and place.stat().st_size == SEGMENT_BYTES


class Search:
    """The searches of one reading of the repository, which remember what earlier ones found."""

    def __init__(self, offsets: Mapping[str, int]) -> None:
        """Take the stanzas, each with the offset of its version numbers."""
        self._offsets = offsets
        self._path = stanzas.backups(STANZA) / "commits.json"
        self._before = stored(self._path)
        self._used: dict[str, float] = {}

    def last(self, major: str, version: int, newest_first: Iterable[str]) -> float | None:
        """Return the last commit that is known in these segments; a later one may exist."""
        reads_left = MOST_READ
        for segment in newest_first:
            key = f"{version}/{segment}"
            commit: float | None = self._before.get(key)
            if commit is None and reads_left:
                reads_left -= 1
                commit = last_in(self._offsets, major, version, segment)
            if commit is not None:
                self._used[key] = commit
            if commit:
                return commit
        return None

    def save(self) -> None:
        """Keep for the next reading what this one has needed."""
        if self._used != self._before:
            with contextlib.suppress(OSError):  # a restore only reads the repository
                replace(self._path, json.dumps(self._used))

"""Recognise and remove the lines in which PostgreSQL repeats that a session waits for a lock.

It writes one whenever the session wakes up, and client_connection_check_interval wakes it twice a
second. The first line of a wait stays, and so does the one that ends it.
"""

from __future__ import annotations

import re
from pathlib import Path

from log.log_files import names, next_line

# A client cannot forge these fields, since quotes inside a string are escaped.
SOURCE = b'"func_name":"ProcSleep"'
WAIT = re.compile(
    rb'"session_id":"([^"]+)","line_num":(\d+),.*?'
    rb'"message":"process \d+ still waiting for ([^"]+) after (\d+)'
)
REMEMBERED_SESSIONS = 20_000


class Waits:
    """The last line of each session that has waited for a lock."""

    def __init__(self) -> None:
        self.last: dict[bytes, tuple[int, bytes, int]] = {}

    def admit(self, line: bytes) -> bool:
        """Take the log's next line; return False if it repeats its session's previous one."""
        if SOURCE not in line:
            return True
        wait = WAIT.search(line)
        if not wait:
            return True
        session = wait[1]
        number = int(wait[2])
        lock = wait[3]
        waited = int(wait[4])
        last_number, last_lock, last_waited = self.last.get(session, (0, b"", 0))
        if len(self.last) >= REMEMBERED_SESSIONS:
            self.last.clear()
        self.last[session] = number, lock, waited
        return (number, lock) != (last_number + 1, last_lock) or waited < last_waited


class Repeats:
    """The repeats in a directory of log files; no part of a file is searched twice."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.waits = directory, Waits()
        # For each file: the bytes that were searched, and those of the repeats among them.
        self.searched: dict[str, tuple[int, int]] = {}

    def remove(self) -> int:
        """Remove the repeats of the closed files; return their size in the open one."""
        found = names(self.directory)
        self.searched = {name: self.searched.get(name, (0, 0)) for name in found}
        for name in found[:-1]:
            if self._measure(name):
                self._rewrite(self.directory / name)
        return self._measure(found[-1]) if found else 0

    def _measure(self, name: str) -> int:
        offset, size = self.searched[name]
        with (self.directory / name).open("rb") as file:
            file.seek(offset)
            while line := next_line(file):
                offset = file.tell()
                if not self.waits.admit(line):
                    size += len(line)
        self.searched[name] = offset, size
        return size

    def _rewrite(self, path: Path) -> None:
        """Keep the other lines under a name that sorts later, so that no reader misses one."""
        part = path.with_suffix(".part")
        kept = path.with_suffix(".once.json")
        with path.open("rb") as source, part.open("wb") as target:
            waits = Waits()
            while line := next_line(source):
                if waits.admit(line):
                    target.write(line)
        part.rename(kept)
        path.unlink()
        self.searched[kept.name] = kept.stat().st_size, 0

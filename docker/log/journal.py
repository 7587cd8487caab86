"""Write, prune and search the journal: the logs of the containers other than PostgreSQL itself.

Each container has a directory, with files named and formatted as PostgreSQL's (log_files.py).

    journal.py SINCE WORD...   print the lines that hold one of the words, since about then
"""

from __future__ import annotations

import heapq
import json
import os
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from log import entries, log_files

from citadelle.shared import log_paths

DIRECTORY = Path(log_paths.JOURNAL)
# A container's share of the disk is cut into this many files, so that pruning one loses little.
FILES = 8
# A pruned file keeps this many lines for each address and outcome, and this many without a client.
PER_CLIENT, OTHERS = 50, 1000


class Journal:
    """One container's files, within ``size`` bytes; ``denied`` counts the refused logins."""

    def __init__(self, directory: Path, program: str, size: int) -> None:
        self.directory, self.program, self.size = directory, program, size
        directory.mkdir(mode=0o700, exist_ok=True)
        self.name, self.written, self.denied = "", 0, 0

    def store(self, records: list[tuple[int, bytes]], written: float) -> None:
        """Append a spool's records, all of them or none; a record's offset is its number."""
        found = [entries.parse(self.program, record, written) for _, record in records]
        origin = {"container": self.directory.name, "program": self.program}
        lines = (
            json.dumps(
                fields | origin | {"line_num": offset}, ensure_ascii=False, separators=(",", ":")
            )
            for (offset, _), fields in zip(records, found, strict=True)
        )
        self._append("".join(f"{line}\n" for line in lines).encode(errors="replace"))
        self.denied += sum(fields.get("access") == entries.DENIED for fields in found)

    def _append(self, data: bytes) -> None:
        now = f"{datetime.now(UTC):{log_files.NAME}}.json"
        if self.name[:10] < now[:10] or self.written >= self.size // FILES:
            self.name = self._next_name(now)
        with (self.directory / self.name).open("ab", buffering=0) as file:
            before = file.tell()
            if file.write(data) != len(data):
                os.ftruncate(file.fileno(), before)
                raise OSError("disque plein")
            self.written = file.tell()

    def _next_name(self, now: str) -> str:
        """Name the next file. Readers never return to an earlier name, even if the clock does."""
        last = max(log_files.names(self.directory), default="")
        if last <= now:
            return now
        # Only a closed file can be pruned, so the last one must not stay open until its date.
        return f"{log_files.name_after(last)}.json"


def directories(root: Path) -> list[Path]:
    """Return the directory of each container, including those that no longer write here."""
    return sorted(path for path in root.glob("[a-z]*[0-9]*") if path.is_dir())


def removed_journals(root: Path) -> Iterator[Path]:
    """Yield the journals of removed nodes, and those that these had received in turn."""
    for one in sorted((root / log_paths.REMOVED).glob("journal-*")):
        yield one
        yield from removed_journals(one)


def bound(directory: Path, days: int, size: int) -> Iterator[str]:
    """Prune a container's files, leaving room for the open one; yield a message for each."""
    for words in log_files.bound(directory, days, size - size // FILES, sample):
        yield f"{directory.name}/{words}"


def sample(lines: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the first lines of each address and outcome, so that a flood hides no other client."""
    seen = Counter[tuple[str, str]]()
    for line in lines:
        with suppress(ValueError):  # cut short by a power failure
            entry = json.loads(line)
            key = entry.get("remote_host", ""), entry.get("access", "")
            seen[key] += 1
            if seen[key] <= (PER_CLIENT if any(key) else OTHERS):
                yield line


def search(root: Path, since: str, *words: str) -> Iterator[bytes]:
    """Yield every container's matching lines in the order of time, with which each begins."""
    journals = (root, *removed_journals(root))
    containers = [directory for one in journals for directory in directories(one)]
    yield from heapq.merge(*(log_files.search(one, since, *words) for one in containers))


if __name__ == "__main__":
    sys.stdout.buffer.writelines(search(DIRECTORY, *sys.argv[1:]))

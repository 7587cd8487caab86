"""Read, search and prune PostgreSQL's log files.

Each line is a JSON object, so a client's text cannot forge a line. PostgreSQL names each file after
the time when it opened it, and never writes to an earlier one again.

    log_files.py SINCE WORD...   print the lines that hold one of the words, since about then
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import IO

from backup.repository import clocks

from citadelle.shared import log_paths

DIRECTORY = Path(log_paths.POSTGRESQL_LOG)
# This marks pgAudit's lines. A client cannot forge it, since quotes inside a string are escaped.
TRAIL = b'"file_name":"pgaudit.c"'
# A statement may be a gigabyte long: a longer line is cut, and still JSON.
LONGEST = 1 << 16
# These bound the fields after a line's longest text, such as `file_name`, and a field's name.
END_BYTES, NAME_LENGTH = 1024, 64
# A batch is limited in bytes, plus at most one line, because applications control line lengths.
BATCH_BYTES = 1 << 20

NAME = "%Y-%m-%dT%H%M%S"
# This file of each directory keeps the counted age of its log files.
AGES = "ages"
# An empty file with one of these suffixes stands for deleted ones, up to the next file: they held
# audit lines, or only others. `invoke trace` reports them (search.py).
LOST, TRIMMED = ".lost", ".trimmed"

# Chooses the lines that remain of a pruned file.
Keep = Callable[[Iterable[bytes]], Iterable[bytes]]


class Reader:
    """Whole lines, from a position in one file to the end of the last."""

    def __init__(self, directory: Path, name: str = "", offset: int = 0) -> None:
        self.directory, self.name, self.offset = directory, name, offset

    def read(self) -> list[bytes]:
        """Return the next lines; none when there is nothing new."""
        while True:
            # Looked up first: once there is a newer file, nothing more is written to this one.
            newer = min((n for n in names(self.directory) if n > self.name), default=None)
            if (found := list(self._lines())) or newer is None:
                return found
            self.name, self.offset = newer, 0

    def _lines(self) -> Iterator[bytes]:
        path = self.directory / self.name
        if not path.is_file():  # none yet, or removed
            return
        with path.open("rb") as file:
            file.seek(self.offset)
            left = BATCH_BYTES
            while left > 0 and (line := next_line(file)) is not None:
                self.offset = file.tell()
                left -= len(line)
                yield line


def names(directory: Path) -> list[str]:
    """Return the files' names, the oldest first."""
    found = os.listdir(directory)  # noqa: PTH208  # twice a second: a glob costs several times more
    return sorted(name for name in found if name.endswith(".json") and name[0].isdigit())


def next_line(file: IO[bytes]) -> bytes | None:
    """Return the next line, cut if it is too long; None when it is not whole yet."""
    line = last = file.readline(LONGEST)
    while last and not last.endswith(b"\n"):
        last = file.readline(LONGEST)
    if not last:
        return None
    return line if line is last else _cut(line, file)


def _cut(line: bytes, file: IO[bytes]) -> bytes:
    """Make valid JSON of a line that was truncated inside a string, or inside an escape."""
    file.seek(-END_BYTES, 1)
    source = b"," + TRAIL if TRAIL in file.read(END_BYTES) else b""
    text = line.decode(errors="ignore")  # drops truncated characters and invalid bytes
    for end in range(len(text), len(text) - NAME_LENGTH, -1):
        closed = text[:end].encode() + b'","truncated":true' + source + b"}"
        try:
            json.loads(closed)
        except ValueError:
            continue
        return closed + b"\n"
    return line + b"\n"


def audit_lines(lines: Iterable[bytes]) -> Iterator[bytes]:
    """Yield pgAudit's lines."""
    return (line for line in lines if TRAIL in line)


def bound(
    directory: Path,
    days: int,
    size: int,
    keep: Keep = audit_lines,
    remove_repeats: Callable[[], int] | None = None,
) -> Iterator[str]:
    """Delete files older than ``days``, then shrink to ``size`` bytes; yield a message for each.

    The largest day is pruned first, from its oldest file, so a flood costs no other day. That day's
    audit trail is deleted only if deleting its other lines was not enough.

    ``remove_repeats`` is tried before any of that. It returns the bytes that it will only free once
    the open file is closed, and nothing is deleted to make room for those.
    """
    ages = _ages(directory)
    if renamed := list(_restore_order(ages)):
        yield from renamed
        ages = _ages(directory)
    for path in _older_than(ages, days):
        path.unlink()
        yield f"{path.name} supprimé : plus de {days} jours"
    while victim := _victim(directory, size):
        if remove_repeats:
            size += remove_repeats()
            remove_repeats = None
        elif not victim.suffix:
            victim.unlink()
            yield f"{victim.name} supprimé : journal plein"
        elif ".trail" in victim.suffixes:
            _delete(victim, LOST)
            yield f"{victim.name} supprimé, trace comprise : journal plein"
        else:
            _keep_trail(victim, keep)
            yield f"{victim.name} réduit à sa trace d'audit : journal plein"


def name_after(name: str) -> str:
    """Return, without a suffix, the name of a file opened one second after this one."""
    opened = datetime.fromisoformat(_opened(name))
    return f"{opened + timedelta(seconds=1):{NAME}}"


def _opened(name: str) -> str:
    """Return the part of a file's name that stays when the file is reduced."""
    return name.partition(".")[0]


def _ages(directory: Path) -> dict[Path, float]:
    """Return the counted age of each file, in the order of the names."""
    opened = {path: _opened(path.name) for path in sorted(directory.glob("[0-9]*"))}
    ages = clocks.ages(directory / AGES, {name: _date(name) for name in opened.values()})
    return {path: ages[name] for path, name in opened.items()}


def _restore_order(ages: Mapping[Path, float]) -> Iterator[str]:
    """Rename the files opened after the clock went back, so that they come last.

    They would otherwise be neither read nor forwarded, and be pruned while they are open.
    """
    last = max(ages, default=None)
    if last is None or _date(_opened(last.name)) <= time.time():
        return
    name, renamed = last.name, {}
    for path in (path for path, age in ages.items() if age < ages[last]):
        opened = _opened(path.name)
        if opened not in renamed:
            renamed[opened] = name = name_after(name)
        new = path.rename(path.with_name(path.name.replace(opened, renamed[opened])))
        yield f"{path.name} renommé en {new.name} : l'horloge a reculé"


def _older_than(ages: Mapping[Path, float], days: int) -> list[Path]:
    """Return the files that are this old both by their name and by the counted time."""
    retention = timedelta(days)
    oldest = (datetime.now(UTC) - retention).date().isoformat()
    dated_before = (path for path in ages if path.name < oldest)
    return [path for path in dated_before if ages[path] >= retention.total_seconds()]


def _date(name: str) -> float:
    try:
        return datetime.fromisoformat(name).replace(tzinfo=UTC).timestamp()
    except ValueError:
        return 0


def _victim(directory: Path, size: int) -> Path | None:
    """Return the next file to prune, never the open one; None when the log fits.

    PostgreSQL's standard error files go first. They have no suffix and hold no audit trail, only
    output such as that of sessions out of memory.
    """
    sizes = {path.name: path.stat().st_size for path in sorted(directory.glob("[0-9]*"))}
    if sum(sizes.values()) <= size:
        return None
    if errors := [name for name in sizes if "." not in name][:-1]:
        return directory / errors[0]
    closed = names(directory)[:-1]
    days = Counter[str]()
    for name in closed:
        days[name[:10]] += sizes[name]
    ((day, _),) = days.most_common(1) or [("", 0)]
    candidates = [name for name in closed if name.startswith(day)]
    return directory / min(candidates, key=lambda n: (".trail." in n, n)) if candidates else None


def _keep_trail(path: Path, keep: Keep) -> None:
    """Reduce a file to its audit trail, under a name that sorts later so readers still see it."""
    part = path.with_suffix(".part")
    with path.open("rb") as source, part.open("wb") as target:
        target.writelines(keep(iter(lambda: next_line(source) or b"", b"")))
    if part.stat().st_size:
        part.rename(path.with_suffix(".trail.json"))
        path.unlink()
    else:
        part.unlink()
        _delete(path, TRIMMED)


def _delete(path: Path, suffix: str) -> None:
    """Delete a file and leave a marker, unless the same marker comes just before it on that day."""
    opened = _opened(path.name)
    of_the_day = (one.name for one in path.parent.glob(f"{opened[:10]}*.*"))
    previous = max((name for name in of_the_day if name < opened), default="")
    if previous.endswith(suffix):
        path.unlink()
    else:
        # Unlike creating a file, this works on a full disk.
        path.rename(path.with_name(opened + suffix)).write_bytes(b"")


def search(directory: Path, since: str, *words: str) -> Iterator[bytes]:
    """Yield the lines that contain one of the words, from the file that was open at ``since``.

    ``since`` is an ISO 8601 time in UTC.
    """
    wanted = [word.encode() for word in words]
    found = names(directory)
    first = max((name for name in found if name <= since.replace(":", "")), default="")
    for name in (name for name in found if name >= first):
        with (directory / name).open("rb") as file:
            while line := next_line(file):
                if any(word in line for word in wanted):
                    yield line


if __name__ == "__main__":
    sys.stdout.buffer.writelines(search(DIRECTORY, *sys.argv[1:]))

"""Search the log volumes of one machine for `invoke trace`, and describe what they hold.

The command sends this text, with the values of its shared constants, to a container that mounts
each volume in a folder of SEARCHED. That image may be of release 1.6.0, so only `names` and
`next_line` are imported from it.

The input is a JSON object: ``since`` and ``until`` (seconds since the epoch), ``postgresql`` and
``journal`` (the filters), and ``always``. A filter is a list of groups of words, and keeps the
lines that hold a word of each group; without a filter, those logs are not read. PostgreSQL's lines
that hold the word ``always`` are kept too, even before ``since``.

The first line of output describes each directory. The others are in the order of time, each after
its node and a space. A line of the node ``!`` reports a damaged part instead.
"""

from __future__ import annotations

import heapq
import json
import os
import re
import shutil
import sys
import time
from collections.abc import Generator, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import IO, Any

from log.log_files import names, next_line

from citadelle.shared.log_paths import REMOVED, SEARCHED, TRAIL_CHECKED, TRAIL_RECORD

# This matches the volume of a PostgreSQL, and its copy in a journal (removed.py).
POSTGRESQL = re.compile(r"log-([^-]+)(-\w+)?")
FILE = re.compile(r"(\d{4}-\d\d-\d\dT\d{6})\.(?:(trail)\.|once\.)*(json|lost|trimmed)")
# Each line starts with this, and no string can hold it, since its quotes would be escaped.
START = b'{"timestamp":"'
TIME = slice(len(START), len(START) + len("2026-01-02 03:04:05.678"))
# This function writes the last line of a PostgreSQL that stops.
STOPPED = b'"func_name":"UnlinkLockFiles"'
# A line that does not fit in a block is cut by `next_line`.
BLOCK_BYTES = 1 << 16
# A file that was last written this long before the time in its name was named by a wrong clock.
CLOCK_SECONDS = 60
FULL_BYTES = 1 << 20

Filter = Sequence[Sequence[bytes]]


def _seconds(text: str) -> float:
    return datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()


def _line_time(line: bytes) -> float | None:
    with suppress(ValueError):
        if line.startswith(START):
            return _seconds(line[TIME].decode())
    return None


def _as_logged(seconds: float) -> bytes:
    return datetime.fromtimestamp(seconds, UTC).isoformat(" ", "milliseconds")[:23].encode()


class Log:
    """One directory of log files, and those of them that hold the period."""

    def __init__(self, directory: Path, since: float, until: float) -> None:
        self.directory, self.since, self.until = directory, since, until
        volume = POSTGRESQL.fullmatch(directory.name)
        self.is_postgresql = bool(volume)
        self.node = volume[1] if volume else directory.name
        found = (FILE.fullmatch(path.name) for path in sorted(directory.iterdir()))
        self.files: list[dict[str, Any]] = [
            {"name": file[0], "opened": _seconds(file[1]), "state": _state(file)}
            for file in found
            if file
        ]
        self.chosen = list(self._of_the_period())

    def _of_the_period(self) -> Iterator[dict[str, Any]]:
        first = max((f["opened"] for f in self.files if f["opened"] <= self.since), default=0)
        is_past_the_end = False
        for file in self.files:
            if file["opened"] < first or not file["name"].endswith(".json"):
                continue
            path = self.directory / file["name"]
            try:
                is_misnamed = path.stat().st_mtime < file["opened"] - CLOCK_SECONDS
                if file["opened"] > self.until and not is_misnamed and not is_past_the_end:
                    # A journal's file may begin with lines that had waited in a spool.
                    with path.open("rb") as stream:
                        is_past_the_end = (_line_time(stream.read(TIME.stop)) or 0) > self.until
                if is_misnamed or not is_past_the_end:
                    yield file | _last_line(path)
            except FileNotFoundError:  # `lines` reports it
                yield file

    def describe(self) -> dict[str, Any]:
        """Return the files, the state of the disk, and the monitor's record from ``since`` on."""
        chosen = {file["name"]: file for file in self.chosen}
        return {
            "node": self.node,
            "is_postgresql": self.is_postgresql,
            "files": [chosen.get(file["name"], file) for file in self.files],
            "is_full": shutil.disk_usage(self.directory).free < FULL_BYTES,
            "now": time.time(),
            **self._record(self.directory / TRAIL_RECORD),
        }

    def _record(self, folder: Path) -> dict[str, Any]:
        found = names(folder) if folder.is_dir() else []
        if not found:
            return {"recorded_since": None, "checked": 0, "record": []}
        checked = 0
        # This is read first, so that the changes up to that time are all in the files.
        with suppress(OSError, ValueError):
            checked = json.loads((folder / TRAIL_CHECKED).read_bytes())["time"]
        found = names(folder)
        opened = [_seconds(name.removesuffix(".json")) for name in found]
        # A file's name is rounded down, and its first line may come just after ``since``.
        first = max((one for one in opened if one + 1 <= self.since), default=0)
        record = [
            _changes(folder / name) for name, one in zip(found, opened, strict=True) if one >= first
        ]
        return {"recorded_since": opened[0], "checked": checked, "record": record}

    def lines(self, groups: Filter, always: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the time and the output line of each match, and of each damaged part."""
        since = _as_logged(self.since)
        until = _as_logged(self.until)
        prefix = f"{self.node} ".encode()
        for file in self.chosen:
            try:
                stream = (self.directory / file["name"]).open("rb")
            except FileNotFoundError:
                yield self._damage("pruned", file["opened"], file.get("last"))
                continue
            with stream:
                for block in _blocks(stream):
                    if _is_torn(block):
                        whole = yield from self._repair(block, file)
                    else:
                        whole = block
                    for line in _matching(whole, groups, always):
                        moment = line[TIME]
                        if moment < until and (since <= moment or (always and always in line)):
                            yield moment, prefix + line + b"\n"
                # The open file may end with a line that is being written.
                if (rest := stream.read(TIME.stop)) and file["name"] != self.files[-1]["name"]:
                    later = (f["opened"] for f in self.files if f["opened"] > file["opened"])
                    cut = _line_time(rest) or file.get("last") or file["opened"]
                    yield self._damage("torn", cut, min(later, default=cut))

    def _repair(
        self, block: bytes, file: dict[str, Any]
    ) -> Generator[tuple[bytes, bytes], None, bytes]:
        """Report the lines that a full disk has cut, and return the block without them.

        The first line that could be written again follows the piece, so all between them are lost.
        """
        whole = []
        previous = file["opened"]
        for line in block.split(b"\n")[:-1]:
            start = line.rfind(START)
            moment = _line_time(line[max(start, 0) :])
            if start != 0:
                yield self._damage("torn", _line_time(line) or previous, moment or file.get("last"))
            if start >= 0:
                whole.append(line[start:] + b"\n")
            previous = moment or previous
        return b"".join(whole)

    def _damage(self, cause: str, start: float, end: float | None) -> tuple[bytes, bytes]:
        report = {"node": self.node, "cause": cause, "start": start, "end": end or self.until}
        return b"", f"! {json.dumps(report)}\n".encode()


def _state(file: re.Match[str]) -> str:
    if file[3] != "json":
        return file[3]
    return "trimmed" if file[2] else "whole"


def _last_line(path: Path) -> dict[str, Any]:
    """Return the time of a file's last line, and whether PostgreSQL stopped there."""
    with path.open("rb") as stream:
        size = stream.seek(0, os.SEEK_END)
        stream.seek(max(size - BLOCK_BYTES, 0))
        end = stream.read()
    line = end[max(end.rfind(START), 0) :]
    return {"last": _line_time(line) or path.stat().st_mtime, "is_stopped": STOPPED in line}


def _changes(path: Path) -> list[Any]:
    """Return the lines of a record; the monitor begins another file after one that it has cut."""
    found = []
    with suppress(ValueError), path.open("rb") as stream:
        for line in stream:
            found.append(json.loads(line))
    return found


def _blocks(stream: IO[bytes]) -> Iterator[bytes]:
    """Yield whole lines by blocks, and leave the stream at the start of an unfinished one."""
    while block := stream.read(BLOCK_BYTES):
        end = block.rfind(b"\n") + 1
        position = stream.seek(end - len(block), os.SEEK_CUR)
        if end:
            yield block[:end]
        elif line := next_line(stream):
            yield line
        else:
            stream.seek(position)
            return


def _is_torn(block: bytes) -> bool:
    """Tell whether an entry starts elsewhere than at the start of a line."""
    return not block.startswith(START) or block.count(START) != block.count(b"\n" + START) + 1


def _matching(block: bytes, groups: Filter, always: bytes) -> list[bytes]:
    """Return the lines that the filter keeps. A block is split only if it holds the words."""
    found = _with_words(block, groups)
    if not always or always not in block:
        return found
    kept = set(found)
    return [line for line in block.split(b"\n") if line in kept or always in line]


def _with_words(block: bytes, groups: Filter) -> list[bytes]:
    present = []
    for group in groups:
        present.append([word for word in group if word in block])
        if not present[-1]:
            return []
    lines = block.split(b"\n")[:-1]
    for words in present:
        if len(words) == 1:
            (word,) = words
            lines = [line for line in lines if word in line]
        else:
            lines = [line for line in lines if any(one in line for one in words)]
    return lines


def _directories(root: Path) -> Iterator[Path]:
    """Yield the directories of PostgreSQL, and those of the other containers in the journals."""
    for path in sorted(root.iterdir()):
        if POSTGRESQL.fullmatch(path.name):
            yield path
        elif path.name.startswith("journal-") or path.name == REMOVED:
            yield from _directories(path)
        elif re.fullmatch(r"[a-z]+\d+(-\w+)?", path.name) and path.is_dir():
            yield path


def search(root: Path, request: dict[str, Any]) -> Iterator[bytes]:
    """Yield the output for a request."""
    logs = [Log(one, request["since"], request["until"]) for one in _directories(root)]
    yield json.dumps([log.describe() for log in logs]).encode() + b"\n"
    found = []
    for log in logs:
        groups = request["postgresql" if log.is_postgresql else "journal"]
        if groups:
            words = [[word.encode() for word in group] for group in groups]
            found.append(log.lines(words, request["always"].encode() if log.is_postgresql else b""))
    for _, line in heapq.merge(*found, key=lambda match: match[0]):
        yield line


if __name__ == "__main__":
    with open(sys.stdout.fileno(), "wb", buffering=1 << 20) as output:  # noqa: PTH123  # a descriptor
        output.writelines(search(Path(SEARCHED), json.load(sys.stdin)))

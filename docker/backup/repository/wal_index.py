"""Index the archived WAL segments as ranges without a gap.

A folder holds 256 segments, and is listed again only when it has changed.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import tempfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from backup.repository import stanzas

# This matches a timeline and a segment number, but not an unfinished ".pgbackrest.tmp" file.
SEGMENT = re.compile(r"[0-9A-F]{16}000000[0-9A-F]{2}-[^.]+(\.\w+)?")
# « 18-2 » is the second version of PostgreSQL that this repository has known.
VERSION = re.compile(r"\d+-(\d{1,6})")
CACHE = Path(tempfile.gettempdir()) / "wal-index.json"
# A folder may change twice within one tick of its file system's clock.
SETTLED_SECONDS = 2


class Range(NamedTuple):
    """Consecutive segments of one timeline, and when the first and the last arrived."""

    version: int
    timeline: int
    first: int
    last: int
    since: float
    until: float


def number(wal: str) -> int:
    """Return the number of a segment by its name."""
    return int(wal[8:16], 16) * 256 + int(wal[22:24], 16)


def name(timeline: int, segment: int) -> str:
    """Return the name of a segment by its number."""
    return f"{timeline:08X}{segment // 256:08X}{segment % 256:08X}"


def version(folder: str) -> int:
    """Return the number of the version whose WAL a folder holds; 0 for a foreign folder."""
    found = VERSION.fullmatch(folder)
    return int(found[1]) if found else 0


def shifted(own_version: int, offset: int) -> int:
    """Return a stanza's version number in the whole repository; a foreign folder keeps 0."""
    return own_version + offset if own_version else 0


def arrived(offsets: Mapping[str, int], pattern: str) -> Iterator[tuple[int, Path, float]]:
    """Yield files of these stanzas' archives, each with its version and when it came.

    pgBackRest may expire files meanwhile, and a compromised PostgreSQL may leave dangling links.
    """
    for stanza, offset in offsets.items():
        for path in (archive := stanzas.archive(stanza)).glob(pattern):
            own_version = version(path.relative_to(archive).parts[0])
            with contextlib.suppress(OSError):
                yield shifted(own_version, offset), path, path.stat().st_mtime


def ranges(archives: Mapping[Path, int]) -> list[Range]:
    """Return the ranges of all the archives, each given with the offset of its version numbers.

    A segment that a replica has sent again after a key rotation counts in the first archive only.
    """
    found: list[Range] = []
    for archive, offset in archives.items():
        earlier = [one._replace(version=one.version - offset) for one in found]
        own = _ranges(archive, earlier)
        found += [one._replace(version=shifted(one.version, offset)) for one in own]
    return found


def _ranges(archive: Path, earlier: list[Range]) -> list[Range]:
    # The ranges exclude the segments of earlier archives, so they are cached apart if any exist.
    variant = "1" if earlier else "0"
    cache = CACHE.with_stem(f"{CACHE.stem}-{archive.name}-{variant}")
    try:
        cached = json.loads(cache.read_bytes())
    except (OSError, ValueError):
        cached = {}
    settled: dict[str, Any] = {}
    found: list[Range] = []
    for parent in _folders(str(archive)):
        for folder in _folders(parent.path):
            with contextlib.suppress(OSError):  # expired meanwhile
                changed = folder.stat().st_mtime
                seen, rows = cached.get(folder.path, (None, []))
                if seen != changed:
                    rows = [*_listed(Path(folder.path), version(parent.name), earlier)]
                if abs(time.time() - changed) > SETTLED_SECONDS:
                    settled[folder.path] = [changed, rows]
                found += map(Range._make, rows)
    if settled != cached:
        new = cache.with_suffix(f".{os.getpid()}")
        new.write_text(json.dumps(settled))
        new.replace(cache)
    return found


def _folders(path: str) -> list[os.DirEntry[str]]:
    try:
        with os.scandir(path) as entries:
            return [entry for entry in entries if entry.is_dir(follow_symlinks=False)]
    except OSError:
        return []


def _listed(folder: Path, of_version: int, earlier: list[Range]) -> Iterator[Range]:
    with os.scandir(folder) as entries:
        files = {
            (int(entry.name[:8], 16), number(entry.name)): entry
            for entry in entries
            if SEGMENT.fullmatch(entry.name) and entry.is_file(follow_symlinks=False)
        }
    known = {
        (one.timeline, segment)
        for one in earlier
        if one.version == of_version and name(one.timeline, one.first).startswith(folder.name)
        for segment in range(one.first, one.last + 1)
    }
    for timeline, first, last in _consecutive(sorted(files.keys() - known)):
        since = files[timeline, first].stat().st_mtime
        until = files[timeline, last].stat().st_mtime
        if until < since <= time.time():  # segments are sent in parallel, or sent again
            until = since
        yield Range(of_version, timeline, first, last, since, until)


def _consecutive(segments: list[tuple[int, int]]) -> Iterator[tuple[int, int, int]]:
    """Group sorted (timeline, segment) pairs into runs, given as (timeline, first, last)."""
    present = set(segments)
    first = 0
    for timeline, segment in segments:
        if (timeline, segment - 1) not in present:
            first = segment
        if (timeline, segment + 1) not in present:
            yield timeline, first, segment

"""Select the repository's files for a copy; as a program, write them as a tar stream.

Standard input holds, in JSON, the sizes of the files that the receiver already has, then the
segment and the time up to which the archive was seen to be complete.
"""

from __future__ import annotations

import io
import json
import os
import sys
import tarfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from backup.repository import stanzas
from backup.repository.wal_index import SEGMENT, number

REPOSITORY = stanzas.ROOT
# The monthly and yearly archives travel with the stanzas.
DUMPS = "backup/archives"


def folders(names: Iterable[str]) -> list[str]:
    """Return the two folders of each of these stanzas."""
    return [f"{part}/{name}" for name in names for part in ("archive", "backup")]


def lists() -> dict[str, bytes]:
    """Return the info files. A copy reads them first and writes them last, to stay consistent."""
    patterns = (f"{one}/*.info{end}" for one in folders(stanzas.present()) for end in ("", ".copy"))
    found = (path for pattern in patterns for path in REPOSITORY.glob(pattern))
    return {str(p.relative_to(REPOSITORY)): p.read_bytes() for p in found if not p.is_symlink()}


def unfinished() -> list[str]:
    """Return the folders of backups that are being taken, or were interrupted."""
    found = REPOSITORY.glob("backup/main*/[0-9]*")
    return [str(f.relative_to(REPOSITORY)) for f in found if not (f / "backup.manifest").exists()]


def contents() -> Iterator[Path]:
    """Yield the files of finished backups and of the WAL archive; they never change."""
    skipped = {REPOSITORY / folder for folder in unfinished()}
    parents = (REPOSITORY / one for one in (*folders(stanzas.present()), DUMPS))
    for top in sorted({path for one in parents for path in one.glob("*")} - skipped):
        if top.is_symlink():
            continue
        for folder, _, names in os.walk(top):
            paths = (Path(folder, name) for name in sorted(names) if not name.endswith(".tmp"))
            yield from (path for path in paths if path.is_file() and not path.is_symlink())


def main() -> None:
    """Write the stream; its header has the number of bytes that follow."""
    present, segment, seen = json.load(sys.stdin)
    info_files = lists()

    def later(path: Path) -> bool:
        """Tell whether a segment may have arrived ahead of one that is still in transit."""
        archived = SEGMENT.fullmatch(path.name)
        return bool(archived and number(path.name) > segment and path.stat().st_mtime > seen)

    sizes = {
        str(path.relative_to(REPOSITORY)): path.stat().st_size
        for path in contents()
        if not later(path)
    }
    wanted = [name for name, size in sizes.items() if present.get(name) != size]
    header = {"total": str(sum(sizes[name] for name in wanted))}
    with tarfile.open(fileobj=sys.stdout.buffer, mode="w|", pax_headers=header) as stream:
        for name in wanted:
            stream.add(REPOSITORY / name, name)
        for name, content in info_files.items():
            member = stream.gettarinfo(REPOSITORY / name, name)
            member.size = len(content)
            stream.addfile(member, io.BytesIO(content))


if __name__ == "__main__":
    try:
        main()
    except OSError as error:
        sys.exit(str(error))

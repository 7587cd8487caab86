"""Preserve the WAL that a rewound node replays first, which pg_rewind would delete.

pg_rewind keeps segments from the last common checkpoint's record on, not from its redo point. The
new primary has recycled the earlier ones, and the repository may be unreachable.
docker/overrides/rejoin.py uses this module.
"""

from __future__ import annotations

import logging
import os
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from backup.repository.wal_index import number

from monitor.archive import KEPT
from monitor.node import PGDATA, control_data
from monitor.repository import local_branch

START = re.compile(r"\(file ([0-9A-F]{24})\)")


@contextmanager
def common_wal_kept() -> Iterator[None]:
    """Hold a hard link to each segment meanwhile; failing that, the monitor reads the archive."""
    wal = PGDATA / "pg_wal"
    # Hard links must be on the same file system as the WAL, which may have its own disk.
    links = (wal.resolve().parent if wal.is_symlink() else KEPT) / "rewind"
    shutil.rmtree(links, ignore_errors=True)
    with suppress(OSError):
        files = [*wal.glob("[0-9A-F]" * 24)]
        # What pg_rewind deletes is not freed meanwhile, and it copies the primary's.
        if shutil.disk_usage(wal).free > 2 * sum(file.stat().st_size for file in files):
            links.mkdir()
            for file in files:
                (links / file.name).hardlink_to(file)
    try:
        yield
        _put_back(links, wal)
    finally:
        shutil.rmtree(links, ignore_errors=True)


def _put_back(links: Path, wal: Path) -> None:
    """Restore the deleted segments between the start of the replay and the fork."""
    try:
        first = START.findall((PGDATA / "backup_label").read_text())[0]
        branch = local_branch(int(control_data()["Min recovery ending loc's timeline"]))
        for link in sorted(links.glob("0*")):
            timeline = int(link.name[:8], 16)
            on_branch = branch.timeline_of(number(link.name)) == timeline
            common = on_branch and timeline != branch.tip
            if common and link.name >= first and not (wal / link.name).exists():
                (wal / f"archive_status/{link.name}.done").touch()
                _unshared(link).rename(wal / link.name)
    except (OSError, LookupError) as error:  # as after a rewind that failed, or had nothing to do
        logging.info("WAL d'avant pg_rewind non repris : %s", error)


def _unshared(link: Path) -> Path:
    """Return a file that PostgreSQL may recycle: not the one that waits for the repository."""
    if link.stat().st_nlink == 1:
        return link
    copy = Path(shutil.copy(link, link.with_name(".copy")))
    with copy.open("rb") as file:
        os.fsync(file.fileno())
    return copy

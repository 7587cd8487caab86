"""Prune the logs of removed nodes, which a remaining keeper has in its journal.

citadelle/apply/nodes/removed_logs.py puts each of their volumes in FOLDER, as ``log-NODE-DIGEST``
or ``journal-NODE-DIGEST``. Such a journal may itself hold the logs of nodes removed before.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

from log import journal, log_files

from citadelle.shared.log_paths import REMOVED


def postgresql_directories(root: Path) -> list[Path]:
    """Return the directories of PostgreSQL's logs."""
    folders = (one / REMOVED for one in (root, *journal.removed_journals(root)))
    return [directory for folder in folders for directory in sorted(folder.glob("log-*"))]


def directories(root: Path) -> list[Path]:
    """Return every directory of log files."""
    journals = journal.removed_journals(root)
    containers = [directory for one in journals for directory in journal.directories(one)]
    return [*postgresql_directories(root), *containers]


def expire(directory: Path, days: int) -> Iterator[str]:
    """Delete old files, and yield a message for each. These logs no longer grow: none is cut."""
    for words in log_files.bound(directory, days, sys.maxsize):
        yield f"{directory.name}/{words}"

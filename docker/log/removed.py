"""Prune and search the logs of removed nodes, which a remaining keeper has in its journal.

citadelle/apply/nodes/removed_logs.py puts each of their volumes in FOLDER, as ``log-NODE-DIGEST``
or ``journal-NODE-DIGEST``. Such a journal may itself hold the logs of nodes removed before.

    removed.py SINCE WORD...   print PostgreSQL's matching lines, each after its node and a space
"""

from __future__ import annotations

import heapq
import sys
from collections.abc import Iterator
from pathlib import Path

from log import journal, log_files


def postgresql_directories(root: Path) -> list[Path]:
    """Return the directories of PostgreSQL's logs."""
    folders = (one / journal.REMOVED for one in (root, *journal.removed_journals(root)))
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


def search(root: Path, since: str, *words: str) -> Iterator[bytes]:
    """Yield PostgreSQL's matching lines in the order of time, each after its node's name."""
    found = [_with_node(one, since, *words) for one in postgresql_directories(root)]
    for line, node in heapq.merge(*found):
        yield node + b" " + line


def _with_node(directory: Path, since: str, *words: str) -> Iterator[tuple[bytes, bytes]]:
    _, node, _ = directory.name.split("-")
    for line in log_files.search(directory, since, *words):
        yield line, node.encode()


if __name__ == "__main__":
    sys.stdout.buffer.writelines(search(journal.DIRECTORY, *sys.argv[1:]))

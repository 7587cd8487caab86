"""Read the file to which a container appends its log (docker/log/capture), and free what was read.

The writer never waits for its keeper and never reopens the file. The position is an attribute of
the file itself, so that a new keeper goes on where the last one stopped.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import re
import stat
import time
from collections.abc import Callable
from pathlib import Path

from citadelle.shared import log_paths

DIRECTORY = Path(log_paths.SPOOL)
POSITION = "user.citadelle.read"
BATCH_BYTES = 1 << 18
# What was read this long ago is on disk by now: freeing it makes the writer wait for no flush.
FREE_SECONDS = 60.0
# FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE (fallocate(2)): unlike truncating, it loses no append.
PUNCH_HOLE = 3
# PgBouncer indents what follows a line break inside a message, such as one in a user name.
RECORD_END = re.compile(rb"\n(?!\t)")
_libc = ctypes.CDLL(None, use_errno=True)
_libc.fallocate.argtypes = (ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64)

# A callback that stores records, each with its offset, and is told the time of the last write.
Store = Callable[[list[tuple[int, bytes]], float], None]


class Spool:
    """One container's output. That container may be hostile: it decides what the path leads to."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.size = self.position = self.freed = self.freeable = 0
        self.freed_at = time.monotonic()

    def pump(self, store: Store) -> bool:
        """Hand the next whole records to ``store``; tell whether more are waiting.

        Raises:
            OSError: if the file or ``store`` fails. The same records then come again.
        """
        try:
            size = self.path.lstat().st_size
        except FileNotFoundError:  # its container has not started yet
            return False
        due = self.freed != self.position and time.monotonic() - self.freed_at > FREE_SECONDS
        if size == self.position and not due:
            return False
        descriptor = os.open(self.path, os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK)
        try:
            if not stat.S_ISREG((found := os.fstat(descriptor)).st_mode):
                raise OSError(errno.EINVAL, "pas un fichier ordinaire")
            # While a node is added or removed, two keepers may have the same spool.
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            more = self._read(descriptor, found, store)
            if due:
                self._free(descriptor)
            return more
        except BlockingIOError:
            return False
        finally:
            os.close(descriptor)

    def _read(self, descriptor: int, found: os.stat_result, store: Store) -> bool:
        position = _position(descriptor, found.st_size)
        data = os.pread(descriptor, min(BATCH_BYTES, found.st_size - position), position)
        full, quiet, self.size = len(data) == BATCH_BYTES, found.st_size == self.size, found.st_size
        *records, rest = RECORD_END.split(data)
        # The last record waits for the next turn, since an indented line may still follow it.
        if records and not rest and (len(records) > 1 if full else not quiet):
            records.pop()
        if full and not records:
            records = [data[:-1]]
        numbered = []
        for record in records:
            numbered.append((position, record))
            position += len(record) + 1
        if numbered:
            # Tried first: if the position cannot be noted, each turn would store the same records.
            os.setxattr(descriptor, POSITION, b"%d" % numbered[0][0])
            store(numbered, found.st_mtime)
            os.setxattr(descriptor, POSITION, b"%d" % position)
        self.position = position
        return full

    def _free(self, descriptor: int) -> None:
        end, self.freeable = min(self.freeable, self.position), self.position
        self.freed_at = time.monotonic()
        if end and _libc.fallocate(descriptor, PUNCH_HOLE, 0, end):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        self.freed = end


def _position(descriptor: int, size: int) -> int:
    """Return how much of the file was read; nothing if it is new, or somebody has emptied it."""
    try:
        noted = os.getxattr(descriptor, POSITION)
    except OSError as error:
        if error.errno != errno.ENODATA:
            raise
        return 0
    return int(noted) if noted.isdigit() and len(noted) < 20 and int(noted) <= size else 0  # noqa: PLR2004  # digits of an offset

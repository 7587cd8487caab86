"""Keep a repair, which has a container of its own, from writing during a backup or an expiry."""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Iterator

from backup.repository import stanzas


@contextlib.contextmanager
def held() -> Iterator[None]:
    """Wait for the lock, and hold it during the block."""
    # The file is write-only, so a container that mounts the volume read-only cannot hold it.
    descriptor = os.open(stanzas.ROOT / "backup/write.lock", os.O_WRONLY | os.O_CREAT, 0o200)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)

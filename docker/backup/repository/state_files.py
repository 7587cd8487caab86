"""Read and write the small state files that the repository's containers share."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

STORED_LENGTH = 2**24


def open_untrusted(path: str, flags: int) -> int:
    """Open a file that another container writes, without following a link or waiting for a pipe."""
    return os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK)


def stored(path: Path) -> dict[str, Any]:
    """Return a JSON object that another container may have written; empty for anything else."""
    try:
        with open(path, opener=open_untrusted) as file:
            found = json.loads(file.read(STORED_LENGTH))
    except (OSError, ValueError, TypeError, RecursionError):
        return {}
    return found if isinstance(found, dict) else {}


def replace(path: Path, text: str) -> None:
    """Write a file atomically and durably."""
    new = path.with_suffix(f".{os.getpid()}")  # other processes that read the state write too
    with new.open("w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())  # else a power cut may leave an empty file
    new.chmod(0o644)
    new.replace(path)

"""Write files atomically, and read their mode and digest."""

from __future__ import annotations

import hashlib
import os
import stat
from pathlib import Path


def replace(path: Path, data: bytes, mode: int = 0o644) -> None:
    """Write a temporary file beside ``path``, then rename it (POSIX ``rename`` is atomic).

    The temporary name is fixed, so a killed run leaves at most one such file. Missing parent
    directories are created.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f"{path.name}.partial")
    temporary.unlink(missing_ok=True)
    try:
        handle = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
        with os.fdopen(handle, "wb") as stream:
            stream.write(data)
            stream.flush()
            os.fsync(stream.fileno())  # without it, a crash could leave the renamed file empty
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)


def mode(path: Path) -> int:
    """Return a file's mode as git keeps it: executable or not, whatever the umask."""
    return 0o755 if path.stat().st_mode & stat.S_IXUSR else 0o644


def digest(path: Path, algorithm: str) -> str:
    """Return the hexadecimal digest of a file."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, algorithm).hexdigest()

"""Files: never half written, whatever happens to the machine, and known by their digest."""

from __future__ import annotations

import hashlib
import os
import stat
from pathlib import Path


def replace(path: Path, data: bytes, mode: int = 0o644) -> None:
    """Write a file beside its place, then rename it over (POSIX ``rename`` is atomic).

    The temporary name is fixed, so that a killed run leaves at most one. Its folder is made if need
    be.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f"{path.name}.partial")
    temporary.unlink(missing_ok=True)
    try:
        handle = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
        with os.fdopen(handle, "wb") as stream:
            stream.write(data)
            stream.flush()
            os.fsync(stream.fileno())  # renamed before its data is on disk, it could be empty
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

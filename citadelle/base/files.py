"""Write files atomically, lock them against a second command, and read their mode and digest."""

from __future__ import annotations

import fcntl
import hashlib
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path

from citadelle.base.errors import CitadelleError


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


@contextmanager
def locked(path: Path, what: str, *, wait: bool = False) -> Iterator[None]:
    """Hold an exclusive lock on a file; the kernel releases it if this process dies.

    Raises:
        CitadelleError: if another process holds it and ``wait`` is false; the message names it.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a+", encoding="utf-8") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
        except BlockingIOError:
            file.seek(0)
            raise CitadelleError(
                f"Une autre commande travaille déjà ici : {file.read().strip()}. Attendez sa fin."
            ) from None
        now = datetime.now().astimezone()
        who = f"« {what} », processus {os.getpid()}, depuis {now:%H:%M:%S}\n"
        # Recording the owner is optional: a command that frees a full disk must not fail here.
        with suppress(OSError):
            file.truncate(0)
            os.write(file.fileno(), who.encode())
        yield

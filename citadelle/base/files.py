"""Write files atomically, lock them against a second command, and read their mode and digest."""

from __future__ import annotations

import fcntl
import hashlib
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path

from citadelle.base.errors import BusyError, CitadelleError
from citadelle.base.lock_state import LockState


def replace(path: Path, data: bytes, mode: int = 0o644) -> None:
    """Write a temporary file beside ``path``, then rename it (POSIX ``rename`` is atomic).

    The temporary name is fixed, so a killed run leaves at most one such file. Missing parent
    directories are created.
    """
    with _written(path, data, mode) as temporary:
        temporary.replace(path)


def replace_verified(path: Path, data: bytes, is_right: Callable[[bytes], bool]) -> None:
    """Do as `replace` (mode 0600), once ``is_right`` has accepted what was read back from disk.

    The file keeps its owner. The rename is flushed, so that a power cut cannot reorder two calls.

    Raises:
        CitadelleError: when it is refused; the old file is then untouched.
    """
    with _written(path, data, 0o600) as temporary:
        if not is_right(temporary.read_bytes()):
            raise CitadelleError(
                f"{path} ne rend pas ce qu'on y a mis, et n'a pas été remplacé : disque "
                "défaillant ?"
            )
        with suppress(OSError):  # only root can give a file away, as under sudo
            like = (path if path.exists() else path.parent).stat()
            os.chown(temporary, like.st_uid, like.st_gid)
        temporary.replace(path)
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)


@contextmanager
def _written(path: Path, data: bytes, mode: int) -> Iterator[Path]:
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f"{path.name}.partial")
    temporary.unlink(missing_ok=True)
    try:
        handle = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
        with os.fdopen(handle, "wb") as stream:
            stream.write(data)
            stream.flush()
            os.fsync(stream.fileno())  # without it, a crash could leave the renamed file empty
        yield temporary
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
def locked(
    path: Path, what: str, *, wait: bool = False, state: LockState = LockState.BUSY
) -> Iterator[None]:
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
            holder, _, value = file.read().strip().partition("\n")
            raise BusyError(
                "Une autre commande travaille déjà ici", holder, LockState.read(value)
            ) from None
        now = datetime.now().astimezone()
        who = f"« {what} », processus {os.getpid()}, depuis {now:%H:%M:%S}{state.note}"
        # Recording the owner is optional: a command that frees a full disk must not fail here.
        with suppress(OSError):
            file.truncate(0)
            os.write(file.fileno(), f"{who}\n{state}\n".encode())
        yield

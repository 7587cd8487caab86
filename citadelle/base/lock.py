"""Lock a file so that two commands do not write the same files at once."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path

from citadelle.base.errors import CitadelleError


@contextmanager
def held(path: Path, what: str, *, wait: bool = False) -> Iterator[None]:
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

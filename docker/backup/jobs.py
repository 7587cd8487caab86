"""Run backups and verifications as detached processes that outlive their caller.

``jobs.py KIND [attach]`` starts one after the one under way, and prints its progress as lines of
JSON; the last one has ``error``. With ``attach``, one of that kind that is under way will do.
"""

from __future__ import annotations

import fcntl
import json
import resource
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import IO, Any

from backup.repository import integrity, retention, take, write_lock
from backup.repository.state_files import replace

# The second only reads the stanza of the current key.
VERIFY, VERIFY_CURRENT = "verify", "verify-current"
POLL_SECONDS = 0.1
ERROR_LENGTH = 4000


def _file(kind: str) -> Path:
    """Return where progress is written: one backup at a time, and one verification beside it."""
    return Path(tempfile.gettempdir()) / (VERIFY if kind.startswith(VERIFY) else "backup")


def _lock(kind: str) -> IO[str] | None:
    """Return the lock, held until it is closed; None while a job has it."""
    lock = _file(kind).with_suffix(".lock").open("w")
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        lock.close()
        return None
    return lock


def running(kind: str) -> bool:
    """Tell whether a job holds the lock of this kind."""
    if lock := _lock(kind):
        lock.close()
    return lock is None


def make_room() -> None:
    """Expire old backups when the repository is too full to take a new one."""
    if retention.full() and (lock := _lock("full")):
        with lock, write_lock.held():
            retention.expire()


def status(kind: str) -> dict[str, Any]:
    """Return the last status that a job wrote."""
    return dict(json.loads(_file(kind).read_bytes())) if _file(kind).exists() else {}


def start(kind: str) -> bool:
    """Start a job, which inherits the lock; False when another one has it."""
    if (lock := _lock(kind)) is None:
        return False
    with lock:
        replace(_file(kind), json.dumps({"kind": kind}))
        argv = ["setsid", "--fork", sys.executable, __file__, kind, "run"]
        mute = subprocess.DEVNULL
        subprocess.run(
            argv, stdin=mute, stdout=mute, stderr=mute, pass_fds=[lock.fileno()], check=True
        )
    return True


def run(kind: str) -> None:
    """Do the job."""

    def tell(**progress: object) -> None:
        replace(_file(kind), json.dumps({"kind": kind, "at": time.time(), **progress}))

    try:
        if kind.startswith(VERIFY):
            integrity.verify(tell, only_current=kind == VERIFY_CURRENT)
        else:
            with write_lock.held():
                take.backup(kind, tell)
    except (OSError, subprocess.SubprocessError) as error:
        tell(error=str(error)[-ERROR_LENGTH:] or "aucune explication")
    else:
        tell(error="", peak_kib=resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)


def follow(kind: str, *, attach: bool) -> None:
    """Print the progress of a job until it ends."""
    while not start(kind):
        if attach and status(kind).get("kind") == kind:
            break
        print(json.dumps({"phase": "queued"}), flush=True)
        time.sleep(1)  # until the other job releases the lock
    shown = None
    while running(kind):
        progress = status(kind)
        if "error" in progress:
            break
        if progress != shown:
            print(json.dumps(progress), flush=True)
            shown = progress
        time.sleep(POLL_SECONDS)  # until the job writes its next status
    # A job that ends by itself always writes ``error``, which is empty after a success.
    print(json.dumps({"error": "son processus a été tué"} | status(kind)), flush=True)


if __name__ == "__main__":
    if "run" in sys.argv[2:]:
        run(sys.argv[1])
    else:
        follow(sys.argv[1], attach="attach" in sys.argv[2:])

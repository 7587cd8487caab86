"""Prepare the stanza of a backup key, for a new repository or for `invoke rotate --backup-key`.

``create NAME`` and ``inherit NAME`` can run again after any interruption. ``finish NAME`` ends the
rotation. ``hold FILE SECONDS`` keeps a lock until its standard input is closed.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import select
import subprocess
import sys
import tempfile
from pathlib import Path

from backup.repository import contents, stanzas
from backup.repository.timelines import HISTORY, RECORD


def create(name: str) -> None:
    """Create a stanza, or bring it to the cluster's version of PostgreSQL."""
    folders = (stanzas.archive(name), stanzas.backups(name))
    exists = name in stanzas.having()
    stanzas.link(name)
    if not exists and not any(path.is_dir() for one in folders for path in one.glob("*")):
        # A full disk leaves half of a stanza, which pgBackRest refuses. Nothing uses its keys yet.
        for path in [path for one in folders for path in one.glob("*.info*")]:
            path.unlink()
    _run(*stanzas.command_with_nodes(name), "stanza-upgrade" if exists else "stanza-create")
    if name > stanzas.current():
        (stanzas.backups(name) / stanzas.ROTATING).touch()
    inherit(name)


def inherit(name: str) -> None:
    """Copy the timelines' histories and records into a stanza: the nodes read no other one."""
    own = stanzas.info(name)["db"][-1]
    target = stanzas.archive(name) / f"{own['version']}-{own['id']}"
    for former in [one for one in contents.info()["stanzas"] if one < name]:
        # After `upgrade --back`, the cluster's version is not the last one of a former stanza.
        versions = (one for one in stanzas.info(former)["db"] if stanzas.same_database(own, one))
        for one in versions:
            folder = stanzas.archive(former) / f"{one['version']}-{one['id']}"
            for path in sorted(folder.glob("*.*")):
                if HISTORY.fullmatch(path.name) or RECORD.fullmatch(path.name):
                    _copy(path, name, target / path.name)


def _copy(source: Path, name: str, target: Path) -> None:
    if not target.exists():
        text = contents.history(source) if source.suffix == ".history" else ""
        if text is None:  # it is as unreadable in its own stanza
            return
        with tempfile.TemporaryDirectory() as folder:
            file = Path(folder, source.name)
            file.write_text(text)
            _run(*stanzas.command(name), "archive-push", str(file))
    # The date of a history file says when its timeline began.
    began = source.lstat().st_mtime
    os.utime(target, (began, began), follow_symlinks=False)


def _run(*argv: str) -> None:
    done = subprocess.run(argv, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode:
        raise OSError(done.stdout + done.stderr)


def hold(path: Path, seconds: float) -> None:
    """Wait for a lock, print a line, and keep it; ``seconds`` frees it if the caller is cut off."""
    path.parent.mkdir(exist_ok=True)
    while True:
        with path.open("a") as lock, contextlib.suppress(FileNotFoundError):
            fcntl.flock(lock, fcntl.LOCK_EX)
            # pgBackRest deletes the file when it releases its lock.
            if os.path.samestat(os.fstat(lock.fileno()), path.stat()):
                print("held", flush=True)
                select.select([sys.stdin], [], [], seconds)
                return


def main(order: str, subject: str, seconds: str = "0") -> None:
    """Carry out one order."""
    if order == "hold":
        hold(Path(subject), float(seconds))
    elif order == "finish":
        (stanzas.backups(subject) / stanzas.ROTATING).unlink(missing_ok=True)
    else:
        {"create": create, "inherit": inherit}[order](subject)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except OSError as error:  # an operator reads it
        sys.exit(str(error))

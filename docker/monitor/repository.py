"""Access the backup repository from a PostgreSQL pod; calls raise OSError if it is unreachable."""

from __future__ import annotations

import json
import subprocess
import time
from pathlib import Path
from typing import Any, NamedTuple

from backup.repository.contents import PAGES
from backup.repository.stanzas import ROOT
from backup.repository.timelines import Branch, forks, lsn

from citadelle.shared.repository_layout import PGBACKREST
from monitor.node import PGDATA

# pgBackRest exits with these for invalid WAL, another cluster's WAL, or a conflicting duplicate.
REFUSALS = (29, 44, 45, 46)
# The repository accepts one sender at a time, and gives the others this exit code.
LOCKED, LOCKED_SECONDS, RETRY_SECONDS = 50, 30, 0.2
# pgBackRest exits with this for a file that does not exist.
MISSING = 55


class RefusedError(OSError):
    """The repository will never take this file."""


def _run(*words: str) -> str:
    argv = [*PGBACKREST, *words]
    deadline = time.monotonic() + LOCKED_SECONDS
    while True:
        done = subprocess.run(argv, capture_output=True, text=True, errors="replace", check=False)
        if done.returncode != LOCKED or time.monotonic() > deadline:
            break
        time.sleep(RETRY_SECONDS)  # until the other sender is done
    if done.returncode == MISSING:
        raise FileNotFoundError(_last_words(done))
    if done.returncode:
        kind = RefusedError if done.returncode in REFUSALS else OSError
        raise kind(_last_words(done))
    return done.stdout


def _last_words(done: subprocess.CompletedProcess[str]) -> str:
    return " ".join((done.stdout + done.stderr).split())[-200:]


def _info() -> dict[str, Any]:
    stanzas = json.loads(_run("info", "--output=json"), strict=False)
    found: dict[str, Any] = next(iter(stanzas), {})
    major = (PGDATA / "PG_VERSION").read_text().strip()
    if not (found.get("archive") and found["archive"][-1]["id"].startswith(f"{major}-")):
        raise OSError("le dépôt ne répond pas, ou ne connaît pas encore ce cluster")
    return found


class Archived(NamedTuple):
    """The WAL of this version of PostgreSQL; what precedes ``oldest`` has expired."""

    folder: str
    oldest: str

    def names(self, below: str = "") -> list[str]:
        """Return its files, but for the temporary one of a push that was killed."""
        listed = _run("repo-ls", f"archive/main/{self.folder}/{below}".rstrip("/"))
        return [name for name in listed.split() if not name.endswith(".tmp")]


def archived() -> Archived:
    """Return the current version's archive folder and the oldest segment that a backup needs."""
    found = _info()
    current = found["archive"][-1]
    saved = [one for one in found["backup"] if one["database"] == current["database"]]
    # The annotation stands for the backups under a former key, which a node cannot see.
    starts = (one.get("annotation", {}).get("oldest-wal", one["archive"]["start"]) for one in saved)
    return Archived(current["id"], min(starts, default=""))


def push(file: Path) -> None:
    """Archive a file."""
    _run("--no-archive-async", "archive-push", str(file))


def last_backup(branch: Branch) -> str:
    """Return the last backup without a damaged page that lies on a branch; empty without one."""
    found = _info()
    for backup in reversed(found["backup"]):
        if backup["database"] != found["archive"][-1]["database"] or backup["error"]:
            continue
        timeline = int(backup["archive"]["stop"][:8], 16)
        if branch.holds(timeline, lsn(backup["lsn"]["stop"])):
            return str(backup["label"])
    return ""


def damaged_nodes() -> set[str]:
    """Return the nodes on which a backup has read a damaged page."""
    # The file is not encrypted. After a rotation of the key, it is outside the server's own path.
    try:
        text = _run(f"--repo1-path={ROOT}", "--raw", "repo-get", str(PAGES.relative_to(ROOT)))
    except FileNotFoundError:
        return set()
    return set(json.loads(text))


def local_branch(timeline: int) -> Branch:
    """Return the branch of a timeline that this node is on, from its history file."""
    history = PGDATA / f"pg_wal/{timeline:08X}.history"
    return Branch(timeline, forks(history.read_text() if timeline > 1 else ""))

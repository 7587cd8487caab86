"""PostgreSQL's restore_command: ``restore_command.py FOLDER %f %p``.

PostgreSQL takes any ordinary failure for the end of the WAL. So failures are retried, and FOLDER
is told why the replay ended: `END` past the plan's last segment, `FAILED` or `OUTAGE` before.
With ``once`` as a last argument, it only tries once to get the file.
"""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from backup.repository import stanzas
from backup.repository.wal_index import number

from citadelle.shared.wal import SEGMENT_BYTES

PLAN, END, FAILED, OUTAGE = "plan.json", "end", "failed", "outage"
# Above 125, PostgreSQL stops without ending its recovery: it can be resumed.
FOUND, ABSENT, ABORT = 0, 1, 126
# These are the retry times for a file that a reachable repository lacks, and for an outage.
FILE_SECONDS, OUTAGE_SECONDS = 30, 900
RETRY_SECONDS = 2
T = TypeVar("T")


class OutageError(OSError):
    """The repository does not answer."""


def _answers(stanza: str) -> bool:
    command, name = stanzas.restore_access(stanza)
    argv = [*command, "repo-get", f"archive/{name}/archive.info"]
    return subprocess.run(argv, capture_output=True, check=False).returncode == 0


def _stanzas(folder: Path) -> list[str]:
    return list(json.loads((folder / PLAN).read_bytes())["stanzas"])


def get(folder: Path, name: str, place: Path) -> int:
    """Get a file from the first stanza that has it; it is only absent if they all say so."""
    worst = ABSENT
    plan = json.loads((folder / PLAN).read_bytes())
    for stanza in plan["stanzas"]:
        # PostgreSQL does without a history file, unless it has to enter that timeline.
        if f"{stanza}/{name}" in plan.get("damaged", ()):
            continue
        command = stanzas.restore_access(stanza)[0]
        argv = [*command, f"--pg1-path={Path.cwd()}", "archive-get", name, str(place)]
        code = subprocess.run(argv, stdout=sys.stderr, check=False).returncode
        if code == FOUND:
            return FOUND
        if code != ABSENT:
            worst = code
    return worst


def with_retries(read: Callable[[], T], stanza: str) -> T:
    """Read from the repository, and raise an OSError only after retrying for a while."""
    first_failure = last_outage = 0.0
    while True:
        try:
            return read()
        except OSError as error:
            now = time.monotonic()
            if not first_failure:
                first_failure = now
            # FILE_SECONDS counts from the first failure, and starts again after each outage.
            if not last_outage or not _answers(stanza):
                last_outage = time.monotonic()
            if last_outage > first_failure + OUTAGE_SECONDS:
                raise OutageError(f"le dépôt ne répond plus ({error})") from None
            if now > last_outage + FILE_SECONDS:
                raise
        time.sleep(RETRY_SECONDS)


def fetch(folder: Path, name: str, place: Path) -> int:
    """Get one file; return the exit code for PostgreSQL."""
    history = name.endswith(".history")

    def read() -> int:
        code = get(folder, name, place)
        # An absent history file is how PostgreSQL finds a free timeline.
        if history and code in (FOUND, ABSENT):
            return code
        if code != FOUND or place.stat().st_size != SEGMENT_BYTES:
            raise OSError(name)
        return FOUND

    try:
        return with_retries(read, _stanzas(folder)[0])
    except OutageError as error:
        (folder / OUTAGE).write_text(str(error))
        return ABORT
    except OSError:
        (folder / FAILED).write_text(name)
        return ABORT if history else ABSENT


def main(folder: Path, name: str, place: Path) -> int:
    """Return the exit code for PostgreSQL."""
    if name.endswith(".history"):
        return fetch(folder, name, place)
    plan = json.loads((folder / PLAN).read_bytes())
    failed = folder / FAILED
    # After a failure, PostgreSQL asks for the same segment of an older timeline: refuse it too.
    if failed.exists() and number(name) >= number(failed.read_text()):
        return ABSENT
    if number(name) > plan["last"]:
        (folder / END).touch()
        return ABSENT
    if number(name) <= plan["consistent"] and (place.parent / name).exists():
        return ABSENT  # the backup has it, in pg_wal
    return fetch(folder, name, place)


if __name__ == "__main__":
    work = get if sys.argv[4:] == ["once"] else main
    sys.exit(work(Path(sys.argv[1]), sys.argv[2], Path(sys.argv[3])))

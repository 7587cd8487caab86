"""PostgreSQL's restore_command: ``restore_command.py FOLDER %f %p``.

PostgreSQL takes any ordinary failure for the end of the WAL. So failures are retried, and FOLDER
is told why the replay ended: `END` past the plan's last segment, `FAILED` or `OUTAGE` before.
"""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from backup import stanzas
from backup.archives import read_command
from backup.wal_index import SEGMENT_BYTES, number

PLAN, END, FAILED, OUTAGE = "plan.json", "end", "failed", "outage"
# Above 125, PostgreSQL stops without ending its recovery: it can be resumed.
FOUND, ABSENT, ABORT = 0, 1, 126
# These are the retry times for a file that a reachable repository lacks, and for an outage.
FILE_SECONDS, OUTAGE_SECONDS = 30, 900
RETRY_SECONDS = 2
T = TypeVar("T")


class OutageError(OSError):
    """The repository does not answer."""


def _answers() -> bool:
    names = [name for name in stanzas.having() if stanzas.configuration(name).exists()]
    argv = read_command(stanzas.archive(max(names, default=stanzas.FIRST)) / "archive.info")
    return subprocess.run(argv, capture_output=True, check=False).returncode == 0


def _get(names: list[str], name: str, place: Path) -> int:
    """Get a file from the first of these stanzas that has it; return pgBackRest's exit code."""
    file = f"*/{name}" if name.endswith(".history") else f"*/{name[:16]}/{name}-*"
    # The last one says whether the file is really absent.
    for one in (*(one for one in names[:-1] if any(stanzas.archive(one).glob(file))), names[-1]):
        argv = [*stanzas.command(one), f"--pg1-path={Path.cwd()}", "archive-get", name, str(place)]
        if (code := subprocess.run(argv, stdout=sys.stderr, check=False).returncode) == FOUND:
            break
    return code


def patiently(read: Callable[[], T]) -> T:
    """Read from the repository, and raise an OSError only after retrying for a while."""
    first = last_outage = 0.0
    while True:
        try:
            return read()
        except OSError as error:
            now = time.monotonic()
            first = first or now
            if not last_outage or not _answers():
                last_outage = time.monotonic()
            if last_outage > first + OUTAGE_SECONDS:
                raise OutageError(f"le dépôt ne répond plus ({error})") from None
            if now > last_outage + FILE_SECONDS:
                raise
        time.sleep(RETRY_SECONDS)


def fetch(folder: Path, name: str, place: Path) -> int:
    """Get one file; return the exit code for PostgreSQL."""
    history = name.endswith(".history")
    names = json.loads((folder / PLAN).read_bytes()).get("stanzas", [stanzas.FIRST])

    def read() -> int:
        code = _get(names, name, place)
        # An absent history file is how PostgreSQL finds a free timeline.
        if history and code in (FOUND, ABSENT):
            return code
        if code != FOUND or place.stat().st_size != SEGMENT_BYTES:
            raise OSError(name)
        return FOUND

    try:
        return patiently(read)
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
    plan, failed = json.loads((folder / PLAN).read_bytes()), folder / FAILED
    # Not the segment of an older timeline instead, which PostgreSQL asks for next.
    if failed.exists() and number(name) >= number(failed.read_text()):
        return ABSENT
    if number(name) > plan["last"]:
        (folder / END).touch()
        return ABSENT
    if number(name) <= plan["consistent"] and (place.parent / name).exists():
        return ABSENT  # the backup has it, in pg_wal
    return fetch(folder, name, place)


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), sys.argv[2], Path(sys.argv[3])))

"""PostgreSQL's restore_command: ``restore_command.py FOLDER %f %p``.

PostgreSQL takes any ordinary failure for the end of the WAL. So failures are retried, and FOLDER
is told why the replay ended: `END` past the plan's last segment, `FAILED` or `OUTAGE` before.
Without FOLDER, it tries once to get a file for the data in the current directory.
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


def _with_key() -> list[str]:
    found = [name for name in stanzas.having() if stanzas.configuration(name).exists()]
    return found or [stanzas.current()]


def _answers() -> bool:
    argv = read_command(stanzas.archive(_with_key()[-1]) / "archive.info")
    return subprocess.run(argv, capture_output=True, check=False).returncode == 0


def get(name: str, place: Path) -> int:
    """Get a file from the stanza that has it, and return pgBackRest's exit code."""
    if (names := _with_key())[1:]:
        folder = Path("PG_VERSION").read_text().strip() + "-*"
        file = name if name.endswith(".history") else f"{name[:16]}/{name}-*"
        # If none has the file, one that knows this version says whether it is really absent.
        for pattern in (folder, f"{folder}/{file}"):
            names = [one for one in names if any(stanzas.archive(one).glob(pattern))] or names[-1:]
    for one in names:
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

    def read() -> int:
        code = get(name, place)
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
    *told, wanted, target = sys.argv[1:]
    sys.exit(main(Path(*told), wanted, Path(target)) if told else get(wanted, Path(target)))

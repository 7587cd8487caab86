"""Run the scheduled restore drill: restore the last backup, check it, then erase the copy.

It needs no operator's machine, and its container accepts no connection. The arguments are the
schedule (as in schedule.ini; empty for no drill), the time zone and PostgreSQL's superuser.
keeper.py reads the result. Between drills, it makes the ordered archives (archives/maker.py).
It needs only the standard library.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from zoneinfo import ZoneInfo

from backup.archives import maker
from backup.archives.sealed_dump import OPTIONS
from backup.keeper import DRILL_RESULT, due_since
from backup.repository.contents import info, state
from backup.repository.state_files import replace
from backup.restore import amcheck, planner
from backup.restore.amcheck import UnusableError
from backup.restore.replay import Restore, RestoreError

DATA = DRILL_RESULT.parent / "pgdata"
FOLDER = DRILL_RESULT.parent / "restore"
# This file dates the first start, so that the first drill also waits for its scheduled time.
SINCE = DRILL_RESULT.parent / "since"
SOCKET = "/run/postgresql"
PORT = 5432
TICK_SECONDS = 20
# A long-running program, and the free disk space, are polled at this interval.
POLL_SECONDS = 0.2
# A drill that could not run is retried after this delay.
RETRY_SECONDS = 3600
# ROOM is the space for replayed WAL; RESERVE always stays free for other users of the disk.
ROOM, RESERVE = 2 * 2**30, 2**30
REASON_WIDTH = 240


class UntriedError(Exception):
    """The drill cannot run now, which says nothing about the backup; the message is in French."""


def main() -> None:
    """Run a drill whenever one is due, and make the ordered archives, for ever."""
    scheduled, zone, user = sys.argv[1:]
    if not SINCE.exists():
        SINCE.touch()
    erase()  # what an interrupted drill left
    ready = 0.0
    while True:
        now = datetime.now(ZoneInfo(zone))
        if scheduled and time.monotonic() >= ready and due(scheduled, now):
            print("drill: due", flush=True)
            try:
                found = drill(user)
            except (UntriedError, OSError, ValueError) as reason:
                print(f"drill: {reason}", flush=True)
                ready = time.monotonic() + RETRY_SECONDS
            else:
                replace(DRILL_RESULT, json.dumps(found))
                print(f"drill: {found['problems'] or 'done'}", flush=True)
        try:
            maker.work(user)
        except OSError as error:
            print(f"archives: {error}", flush=True)
        time.sleep(TICK_SECONDS)  # until the next check


def due(scheduled: str, now: datetime) -> bool:
    """Tell whether a scheduled time has passed since the last drill."""
    last = DRILL_RESULT if DRILL_RESULT.exists() else SINCE
    _, day, at = scheduled.split()
    return due_since(day, at, last.stat().st_mtime, now) is not None


def drill(user: str) -> dict[str, object]:
    """Restore the last backup; return its problems and the seconds until it took connections."""
    start, serving, problems = time.monotonic(), 0.0, []
    try:
        require_backup_and_space()
        FOLDER.mkdir()
        plan = planner.plan(state(), None, fallback=False)
        restore = Restore(plan, DATA, FOLDER, lambda **_: require_reserve())
        restore.files()
        with restore.served("--listen-addresses=", "--ssl=off", f"--port={PORT}"):
            serving = time.monotonic() - start
            problems = [*amcheck.problems(run, programs(), login(user))]
        run(f"{programs()}/pg_checksums", "--check", f"--pgdata={DATA}")
    except (UnusableError, RestoreError, OSError) as error:
        problems.append(textwrap.shorten(str(error), 2 * REASON_WIDTH))
        if reached := getattr(error, "reached", None):
            problems[-1] += (
                f" ; dernier moment restaurable : {datetime.fromtimestamp(reached, UTC)}"
            )
    finally:
        erase()
    return {"date": time.time(), "seconds": serving, "problems": problems}


def erase() -> None:
    """Delete the restored copy."""
    for folder in (DATA, FOLDER):
        shutil.rmtree(folder, ignore_errors=True)


def require_backup_and_space() -> None:
    """Raise UntriedError when there is no backup to restore, or no room for it."""
    try:
        known = info()
    except (OSError, ValueError, subprocess.SubprocessError) as error:
        raise UntriedError(str(error)) from None
    backups = known["backup"]
    # After a major upgrade, there is nothing to restore until the next backup.
    if not backups or backups[-1]["database"]["id"] != known["db"][-1]["id"]:
        raise UntriedError("aucune sauvegarde de cette version de PostgreSQL")
    needed = backups[-1]["info"]["size"] + ROOM + RESERVE
    if (free := room()) < needed:
        raise UntriedError(f"{free >> 20} Mio libres, {needed >> 20} nécessaires")


def room() -> int:
    """Return how many bytes are free on the disk of the copy, which others may share."""
    return shutil.disk_usage(DRILL_RESULT.parent).free


def require_reserve() -> None:
    """Raise UntriedError when free disk space falls below the reserve."""
    if room() < RESERVE:
        raise UntriedError("interrompu : la place manque pour la copie")


def programs() -> str:
    """Return the programs' folder for the data's version: the image may have a later one."""
    return f"/usr/lib/postgresql/{(DATA / 'PG_VERSION').read_text().strip()}/bin"


def login(user: str) -> Sequence[str]:
    """Return the connection options of a client program."""
    return (f"--host={SOCKET}", f"--port={PORT}", f"--username={user}")


def run(*argv: str) -> str:
    """Run a program while there is room; return what it prints.

    Raises:
        UnusableError: with the program's last error message, when it fails.
    """
    environment = os.environ | {"PGOPTIONS": OPTIONS}
    with (
        tempfile.TemporaryFile("w+", errors="replace") as output,
        subprocess.Popen(argv, stdout=output, stderr=subprocess.STDOUT, env=environment) as work,
    ):
        try:
            while work.poll() is None:
                require_reserve()
                time.sleep(POLL_SECONDS)  # until the next check of the free space
        except BaseException:
            work.terminate()
            raise
        output.seek(0)
        said = output.read()
    if work.returncode:
        print(said, flush=True)
        reason = textwrap.shorten(said.strip().rpartition("ERROR: ")[2], REASON_WIDTH)
        raise UnusableError(f"{Path(argv[0]).name} : {reason}")
    return said


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):  # the engine stops it with SIGINT
        main()

"""Takes one backup: from a replica that follows, else from the primary; never waits for nothing."""

from __future__ import annotations

import configparser
import contextlib
import os
import re
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import integrity
import wal_index
from archives import ARCHIVE, CONFIGURATION, PGBACKREST, copied, processes, state, transferred

LOOK_SECONDS = 1
# Between two attempts: time for a failover.
RETRY_SECONDS = 10
# A replica that has not reached the backup's checkpoint by then gives way to another node.
REPLICA_SECONDS = 60
STALLED_SECONDS = 120
# Fewer bytes than this are keep-alives.
ACTIVITY_BYTES = 16 * 1024
# The wait for WAL is bounded here, by its progress.
OPTIONS = ("--log-level-console=info", "--archive-timeout=86400")
STEP = re.compile(r" INFO: (.*)")
SEGMENT = re.compile(r"[0-9A-F]{24}$")


class AttemptError(OSError):
    """This attempt failed; another node may do better."""


def sources() -> list[list[str]]:
    """Return the options of each attempt: pgBackRest reads the first replica that it finds."""
    settings = configparser.ConfigParser(interpolation=None)
    settings.read(CONFIGURATION)
    hosts = [value for key, value in settings["main"].items() if re.fullmatch(r"pg\d+-host", key)]
    others = [f"--pg{index}-host={host}" for index, host in enumerate(reversed(hosts), 1)]
    return [[], others, ["--backup-standby=n"]]


def backup(kind: str, tell: Callable[..., None]) -> None:
    """Take a backup; a full one if it would depend on a damaged one."""
    integrity.check()
    if any(last["damage"] for last in state()["backups"][-1:]):
        kind = "full"
    *first, last = ([f"--type={kind}", *options] for options in sources())
    for options in first:
        with contextlib.suppress(AttemptError):
            _attempt(options, tell)
            break
        time.sleep(RETRY_SECONDS)
    else:
        _attempt(last, tell)
    taken = state()["backups"][-1]
    if reason := taken["damage"] or integrity.missing(taken["label"]):
        raise OSError(f"{taken['label']} : {reason}")


def _attempt(options: list[str], tell: Callable[..., None]) -> None:
    argv = [*PGBACKREST, *OPTIONS, processes(), *options, "backup"]
    with tempfile.NamedTemporaryFile() as output:
        log = Path(output.name)
        with subprocess.Popen(argv, stdout=output, stderr=output, process_group=0) as work:
            try:
                _supervise(work, log, tell)
            except BaseException:
                os.killpg(work.pid, signal.SIGKILL)
                raise
        if work.returncode:
            raise AttemptError(log.read_text(errors="replace"))


def _supervise(work: subprocess.Popen[bytes], log: Path, tell: Callable[..., None]) -> None:
    """Return when pgBackRest ends; raise when it cannot any more."""
    timelines, since = _timelines(), time.monotonic()
    seen: object = None
    while True:
        with contextlib.suppress(subprocess.TimeoutExpired):
            work.wait(LOOK_SECONDS)
            return
        tell(phase="files", **copied("backup"))
        step = ["", *STEP.findall(log.read_text(errors="replace"))][-1]
        if (now := (step, _position(step, work.pid))) != seen:
            seen, since = now, time.monotonic()
        refuse_stalled(step, time.monotonic() - since, failover=bool(_timelines() - timelines))


def refuse_stalled(step: str, seconds: float, *, failover: bool) -> None:
    """Raise when a step of pgBackRest's log has not advanced for too long."""
    if step.startswith(("new backup label", "backup command end", "expire", "repo1")):
        return  # the backup is there; deleting old ones reads nothing
    if failover:
        raise AttemptError("le primaire a changé pendant la sauvegarde")
    if step.startswith("wait for replay") and seconds > REPLICA_SECONDS:
        raise AttemptError("le réplica ne rejoue pas le WAL")
    # A checkpoint shows no progress: pgBackRest's db-timeout bounds it.
    if seconds <= STALLED_SECONDS or step.startswith("execute backup start"):
        return
    if step.startswith("check archive"):
        raise OSError(f"son WAL n'arrive pas au dépôt ({step}) : « invoke backup.check »")
    raise AttemptError(f"rien n'avance depuis {seconds:.0f} s ({step}) : « invoke status »")


def _timelines() -> set[Path]:
    return {*ARCHIVE.glob("*/*.history")}


def _position(step: str, pid: int) -> object:
    """Return what changes for as long as a step advances."""
    if step.startswith("wait for replay"):
        return None
    activity = transferred(pid) // ACTIVITY_BYTES, copied("backup")
    if step.startswith("check archive") and (awaited := SEGMENT.search(step)):
        last = wal_index.number(awaited[0])
        found = wal_index.ranges(ARCHIVE)
        return activity, sum(max(0, min(one.last, last) - one.first + 1) for one in found)
    return activity

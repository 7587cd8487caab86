"""Take one backup from a replica, or else from the primary, and abort attempts that stall."""

from __future__ import annotations

import configparser
import contextlib
import json
import os
import re
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from backup.repository import integrity, labels, retention, stanzas, wal_index
from backup.repository.contents import PAGES, TAKEN, info, state
from backup.repository.processes import copied, processes, transferred
from backup.repository.state_files import replace, stored

from citadelle.shared.repository_records import BackupRow

POLL_SECONDS = 1
# This delay between two attempts leaves time for a failover.
RETRY_SECONDS = 10
# A replica that has not reached the backup's checkpoint by then gives way to another node.
REPLICA_SECONDS = 60
STALLED_SECONDS = 120
# Fewer bytes than this are keep-alives.
ACTIVITY_BYTES = 16 * 1024
# pgBackRest's timeout for WAL is set very high, because `_supervise` detects a stalled wait.
OPTIONS = ("--log-level-console=info", "--archive-timeout=86400", "--no-expire-auto")
# A resumed backup keeps its label and rewrites its files. If it had only lost its manifest, the
# off-site copies would mix the old files with the new.
NO_RESUME = "--no-resume"
STEP = re.compile(r" INFO: (.*)")
SEGMENT = re.compile(r"[0-9A-F]{24}$")
BAD_PAGE = re.compile(r"(?:checksums? found|misalignment) in file (\w+):\S*?/pgdata/([^\s:]+)")
DENIED = re.compile(r"on '(\w+)': unable to [^']*'[^']*/pgdata/([^']+)'.*Permission denied")
# A replica supplies these relation files; all other files always come from the primary.
RELATION = re.compile(r"(base/\d+|global)/\d[\w.]*")


class AttemptError(OSError):
    """This attempt failed; another node may do better."""


def hosts() -> list[str]:
    """Return the PostgreSQL nodes, the nearest first."""
    settings = configparser.ConfigParser(interpolation=None)
    settings.read(stanzas.CONFIGURATION)
    return [value for key, value in settings["main"].items() if re.fullmatch(r"pg\d+-host", key)]


def sources() -> Iterator[list[str]]:
    """Yield the options of each attempt: pgBackRest reads the first replica that it finds."""
    for nodes in (hosts(), hosts()[::-1]):
        # The nodes on which a backup has found damaged pages come last.
        damaged = stored(PAGES)
        ordered = [node for node in nodes if node not in damaged]
        ordered += [node for node in nodes if node in damaged]
        yield [f"--pg{index}-host={host}" for index, host in enumerate(ordered, 1)]
    yield ["--backup-standby=n"]


def backup(kind: str, tell: Callable[..., None]) -> None:
    """Take a backup; again from another node if it fails, or has damaged pages."""
    failure: AttemptError | None = None
    flawed: list[str] = []
    for options in sources():
        if failure:
            time.sleep(RETRY_SECONDS)  # a failover may be under way
        if retention.full():
            retention.expire()
        integrity.check()
        try:
            log = attempt(kind, options, tell)
        except AttemptError as error:
            failure = error
            continue
        failure = None
        taken = _check_new_backup(log)
        # The previous attempt's backup has damaged pages. It stays only if this one depends on it.
        for label in {*flawed} - {*taken["needs"]}:
            retention.forget(label)
        flawed = [taken["label"]]
        if not _can_avoid_damage(taken):
            break
    if failure:
        raise failure
    retention.expire()


def _annotation() -> list[str]:
    """Tell the nodes which WAL the backups of former keys need (docker/monitor/repository.py)."""
    known = info()
    current = stanzas.current()
    starts = [
        backup["archive"]["start"]
        for backup in known["backup"]
        if backup["stanza"] != current and backup["database"]["id"] == known["db"][-1]["id"]
    ]
    return [f"--annotation=oldest-wal={min(starts)}"] if starts else []


def _check_new_backup(log: str) -> BackupRow:
    """Return the backup just taken, and record the nodes on which it found damaged pages."""
    taken = state()["backups"][-1]
    if reason := taken["damage"] or integrity.missing(taken["label"]):
        raise OSError(f"{taken['label']} : {reason}")
    if damaged := dict(BAD_PAGE.findall(log)):
        replace(PAGES, json.dumps(stored(PAGES) | damaged))
    elif not (taken["error"] or _sound_nodes()):  # the table was repaired, or dropped
        PAGES.unlink()
    return taken


def _sound_nodes() -> set[str]:
    return {*hosts()} - stored(PAGES).keys()


def _can_avoid_damage(taken: BackupRow) -> bool:
    """Tell whether a backup has damaged pages while some node is not known to have any."""
    return bool(taken["error"] and _sound_nodes())


def _kind(wanted: str) -> str:
    """Return the least kind of backup that depends on no damaged one."""
    backups = state()["backups"]
    if not backups or backups[-1]["damage"] or backups[-1]["abandoned"]:
        return "full"
    if wanted == "full" or not _can_avoid_damage(backups[-1]):
        return wanted
    full_backups = [one for one in backups if one["type"] == "full"]
    return "full" if full_backups[-1]["error"] else "diff"


def _run(options: list[str], tell: Callable[..., None], label_shift: int) -> tuple[int, str]:
    """Run one supervised backup; return pgBackRest's exit code and log."""
    argv = [
        *stanzas.command_with_nodes(stanzas.current()),
        *OPTIONS,
        NO_RESUME,
        processes(),
        f"--annotation={TAKEN}={int(time.time())}",
        *options,
        "backup",
    ]
    with tempfile.NamedTemporaryFile() as output, labels.shifted(label_shift) as environment:
        log = Path(output.name)
        with subprocess.Popen(
            argv, stdout=output, stderr=output, env=environment, process_group=0
        ) as work:
            try:
                _supervise(work, log, tell)
            except BaseException:
                os.killpg(work.pid, signal.SIGKILL)
                raise
        return work.returncode, log.read_text(errors="replace")


def attempt(kind: str, source: list[str], tell: Callable[..., None]) -> str:
    """Take a backup with these options of `sources`, and return pgBackRest's log."""
    options = [f"--type={_kind(kind)}", *_annotation(), *source]
    code, text = _run(options, tell, 0)
    if label_shift := labels.shift(text):
        code, text = _run(options, tell, label_shift)
    if not code:
        return text
    denied = DENIED.search(text)
    if not denied:
        raise AttemptError(text)
    node, file = denied.groups()
    reason = f"{node} ne peut pas lire {file} : "
    reason += "sortez ce fichier de ses données, ou corrigez ses droits"
    if RELATION.fullmatch(file):
        raise AttemptError(reason)
    raise OSError(reason)  # every attempt would read this file from the primary


def _supervise(work: subprocess.Popen[bytes], log: Path, tell: Callable[..., None]) -> None:
    """Wait for pgBackRest to end; raise when it stalls or the primary changes."""
    timelines = _timelines()
    since = time.monotonic()
    seen: object = None
    while True:
        with contextlib.suppress(subprocess.TimeoutExpired):
            work.wait(POLL_SECONDS)
            return
        tell(phase="files", **copied("backup"))
        steps = STEP.findall(log.read_text(errors="replace"))
        step = steps[-1] if steps else ""
        progress = (step, _position(step, work.pid))
        if progress != seen:
            seen, since = progress, time.monotonic()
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
    return {*stanzas.archive(stanzas.current()).glob("*/*.history")}


def _position(step: str, pid: int) -> object:
    """Return a value that keeps changing while a step makes progress."""
    if step.startswith("wait for replay"):
        return None
    activity = transferred(pid) // ACTIVITY_BYTES, copied("backup")
    if step.startswith("check archive") and (awaited := SEGMENT.search(step)):
        last = wal_index.number(awaited[0])
        found = wal_index.ranges({stanzas.archive(stanzas.current()): 0})
        # Only the segments up to the awaited one count as progress.
        arrived = sum(max(0, min(one.last, last) - one.first + 1) for one in found)
        return activity, arrived
    return activity

"""Inspect the local replica and carry out the steps of a repair on it."""

from __future__ import annotations

import http.client
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import psutil
import psycopg
from backup.repository.timelines import Branch, forks, lsn
from failover.others import touched_within
from psycopg.rows import DictRow

from citadelle.shared import data_paths, markers
from monitor import repository, settings
from monitor.node import PGDATA, Node, control_data
from monitor.nosync import RESIGNED
from monitor.probe import Probe
from monitor.readers import Readers

# Read by the scripts `fetch-wal` and `delta-restore`.
FETCH = Path(markers.FETCH)
DELTA = Path(markers.DELTA)
COPIES = Path(markers.COPY_ATTEMPTS)
FETCH_FAILED, FAILED_SECONDS = Path(markers.FETCH_FAILED), 60
# Mounted when machines.yml gives the WAL a disk.
WAL_DISK = Path(data_paths.WAL_DISK)
# After this many copies, `delta-restore` waits before each new one.
MOST_COPIES = 3
# The repair waits for an unreachable repository as long as a copy would take at this speed.
COPY_BYTES_PER_SECOND = 100e6
# A record that has partly arrived is not replayed yet.
PARTIAL_BYTES = 16 * 2**20
# A process only counts as progress after this long, which excludes those that fail at startup.
WORK_SECONDS = 5
FREE_BYTES = 2**30
# A failing walreceiver exits sooner than this.
STREAM_SECONDS = 15


def unique_data(local: dict[str, str], primary: DictRow) -> str:
    """Return why these data may hold what the primary never had; empty when they do not.

    Data on an earlier timeline are safe to replace: the promoted node has every acknowledged write,
    and a forced promotion keeps the other nodes from starting (docker/overrides/etcd3.py).
    """
    if not local:
        return ""
    if local["Database system identifier"] != primary["systemid"]:
        return "ses données sont celles d'un autre cluster"
    ends = (
        ("Latest checkpoint's TimeLineID", "Latest checkpoint location"),
        ("Min recovery ending loc's timeline", "Minimum recovery ending location"),
    )
    end = max((int(local[timeline]), lsn(local[position])) for timeline, position in ends)
    ahead = end > (int(primary["timeline"]), lsn(primary["xlogpos"]))
    return "ses données sont en avance sur celles du primaire" if ahead else ""


def _processes() -> Iterator[tuple[psutil.Process, str]]:
    for process in psutil.process_iter(["name", "cmdline", "status", "create_time"]):
        yield process, " ".join(process.info["cmdline"] or ()).strip()


def _streams() -> bool:
    """Tell, without a session, whether a walreceiver lasts and no process is frozen."""
    found = [(p.info, title) for p, title in _processes() if p.info["name"].startswith("postgres")]
    if any(info["status"] == psutil.STATUS_STOPPED for info, _ in found):
        return False
    return any(
        title.split()[2:4] in (["walreceiver"], ["walreceiver", "streaming"])
        and time.time() > info["create_time"] + STREAM_SECONDS
        for info, title in found
    )


def _is_startup(title: str) -> bool:
    """Tell whether a process title is that of the startup process, which replays the WAL."""
    return title.startswith("postgres: ") and title.split()[2:3] == ["startup"]


def _is_long_operation(process: psutil.Process, title: str) -> bool:
    """Tell whether a process does work that may last without showing any progress."""
    # The title is "postgres: NAME: startup" while files are synced, then adds "recovering SEGMENT".
    active = process.info["status"] in (psutil.STATUS_RUNNING, psutil.STATUS_DISK_SLEEP)
    syncs_files = _is_startup(title) and title.endswith("startup")
    replays = _is_startup(title) and active and "recovering" in title
    return (
        syncs_files
        or replays
        or process.info["name"] == "pg_rewind"
        or "/postgres --single " in title  # crash recovery before a rewind
        or "checkpointer performing shutdown" in title
        or title.endswith("/disks.py")  # it copies the WAL to its disk
    )


def _disk_problem() -> str:
    """Return what keeps a disk of this node from being written, in French."""
    for folder, name in ((PGDATA, "son disque"), (WAL_DISK, "son disque de WAL")):
        if folder == PGDATA or folder.exists():
            try:
                with tempfile.TemporaryFile(dir=folder):
                    usage = shutil.disk_usage(folder)
            except OSError as error:
                return f"{name} n'écrit plus ({error.strerror})"
            if usage.free < min(FREE_BYTES, usage.total / 4):
                return f"{name} est plein"
    return ""


class Replica:
    """The local PostgreSQL as a repair sees it, whether or not it is running."""

    def __init__(self, probe: Probe, readers: Readers) -> None:
        self.probe, self.readers, self.archives = probe, readers, readers.node.archives
        self._last: DictRow = {}
        self._followed = time.monotonic()

    def follows(self) -> bool:
        """Tell whether it streams and replays, with the same walreceiver as at the last check."""
        last, now = self._last, self.readers.replay
        self._last = now
        if self.refuses():
            return False
        if not now:
            # Logins may be waiting for a transaction on the primary to end, or for a lock.
            return bool(self.probe.waits or self.readers.locks.holder()) and _streams()
        if now.get("paused"):  # by the superuser
            return True
        if not now.get("receiver") or now["receiver"] != last.get("receiver"):
            return False
        with suppress(psutil.NoSuchProcess):
            if psutil.Process(now["pid"]).status() == psutil.STATUS_STOPPED:
                return False
        waits = now["backlog"] <= PARTIAL_BYTES or now["held"]
        return bool(waits or now["replayed"] != last["replayed"])

    def refuses(self) -> bool:
        """Tell whether its data keep it from opening a session."""
        return bool(self.probe.refused)

    def broken(self) -> bool:
        """Tell whether there is evidence of damage: refused sessions, or no WAL streaming."""
        return self.refuses() or not _streams()

    def resign(self) -> None:
        """Have the primary choose another synchronous standby, until this one is repaired."""
        RESIGNED.touch()

    def activity(self) -> tuple[set[str], set[int]]:
        """Return progress markers (a new one means progress) and the PIDs of long operations."""
        marks, workers = {str(self._last.get("replayed"))}, set()
        for process, title in _processes():
            # These titles name the current segment, so they change as the work advances.
            archives_before_rewind = "/pgbackrest-push " in title and "/pgdata/" in title
            if _is_startup(title) or archives_before_rewind:
                marks.add(title)
            lasts = time.time() > process.info["create_time"] + WORK_SECONDS
            frozen = process.info["status"] == psutil.STATUS_STOPPED
            if _is_long_operation(process, title) and lasts and not frozen:
                workers.add(process.pid)
        return marks, workers

    def fetch(self, timeline: int) -> None:
        """Let PostgreSQL read the archive up to this timeline; 0: not at all."""
        if timeline and self.archives:
            FETCH.with_suffix(".new").write_text(f"{timeline}\n")
            FETCH.with_suffix(".new").replace(FETCH)
        else:
            FETCH.unlink(missing_ok=True)

    def repaired(self) -> None:
        """Clear the repair's marker files."""
        self._followed = time.monotonic()
        for path in (FETCH, DELTA, COPIES, RESIGNED):
            path.unlink(missing_ok=True)

    def copies_fail(self) -> bool:
        """Tell whether Patroni has begun its copy again and again, and none is under way."""
        # `delta-restore` appends one byte to this file for each copy.
        if not COPIES.exists() or COPIES.stat().st_size <= MOST_COPIES:
            return False
        return all(process.info["name"] != "pg_basebackup" for process, _ in _processes())

    def obstacle(self, primary: str) -> str:
        """Return why neither a restart nor a copy would help, or may be made, in French."""
        try:
            source = Node().identify(primary)
        except psycopg.Error as error:
            return f"il ne joint pas {primary} ({' '.join(str(error).split())[-120:]})"
        if problem := _disk_problem():
            return problem
        if touched_within(FETCH_FAILED, FAILED_SECONDS):
            size = sum(path.stat().st_size for path in PGDATA.glob("base/[0-9]*/*"))
            if time.monotonic() < self._followed + size / COPY_BYTES_PER_SECOND:
                return "il attend le dépôt des sauvegardes, qui ne répond pas"
        return self.refused_settings().text or unique_data(control_data(), source)

    def refused_settings(self) -> settings.Refusal:
        """Return which setting keeps PostgreSQL from starting."""
        return settings.refusal()

    def kill(self) -> None:
        """End PostgreSQL, frozen or not: Patroni starts it again."""
        for process, _ in _processes():
            if process.info["name"].startswith("postgres"):
                with suppress(psutil.NoSuchProcess):
                    process.kill()

    def unreadable(self, primary: str) -> str:
        """Return why a copy of the primary would fail, once the data here are gone."""
        try:
            return Node().unreadable(primary, relations=True) or Node().base_backup_error(primary)
        except psycopg.Error as error:
            return " ".join(str(error).split())[-120:]

    def copy(self, primary: str, *, delta: bool) -> bool:
        """Have Patroni replace the data; it refuses on the leader, and without one."""
        if delta:
            with suppress(OSError, psycopg.Error):  # Patroni then uses pg_basebackup
                source = Node().identify(primary)
                branch = Branch(int(source["timeline"]), forks(source["history"]))
                DELTA.write_text(repository.last_backup(branch))
        order = {"force": True, "from_leader": not delta}
        return Node().ask("localhost", "/reinitialize", order) == http.client.OK

"""Restore a backup, replay WAL, and serve the data only if recovery reached its target.

``replay.py PLAN [OPTION…]`` prints its progress as lines of JSON; the last one has ``error``.
The options are PostgreSQL's. When it is started again with the same plan, it keeps the files whose
checksums are right, and resumes the replay from its last restartpoint.
"""

from __future__ import annotations

import contextlib
import json
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from backup.archives.sealed_dump import DumpError
from backup.repository import stanzas
from backup.repository.processes import copied, processes
from backup.repository.state_files import replace, stored
from backup.repository.timelines import MOST_SKIPPED, lsn
from backup.repository.wal_index import number
from backup.restore import early_stop, restore_command, selection
from backup.restore.restore_command import END, FAILED, OUTAGE, PLAN, OutageError
from backup.restore.restored_server import Server

from citadelle.shared import data_paths
from citadelle.shared.repository_records import Plan
from citadelle.shared.wal import SEGMENT_BYTES

DATA = Path(data_paths.PGDATA)
FOLDER = Path(data_paths.REPLAY_FOLDER)
POLL_SECONDS = 1
TARGET_NOT_REACHED = "recovery ended before configured recovery target"
# This file lists the excluded databases that a selective restore turned out to need.
ADDED = "added.json"
# This file says where the replay stopped, until that is checked: PostgreSQL only logs it once.
STOP = "stop.json"
FAST_CLOCK = (
    "le rejeu s'est arrêté à un commit daté par une horloge qui avançait, ou qui a reculé depuis. "
    "Choisissez un moment postérieur à la sauvegarde qui a suivi sa correction, ou « --to dernier »"
)
# Each addition replays the WAL again. After this many, a failed replay restores everything.
MOST_ADDED = 3


class RestoreError(Exception):
    """A failed restore, explained in French; ``reached`` is the last recoverable moment."""

    def __init__(self, reason: str, reached: float | None = None) -> None:
        super().__init__(reason)
        self.reached = reached


class StartError(RestoreError):
    """PostgreSQL exited during its recovery; ``database`` is the OID that it blamed, if any."""

    def __init__(self, server: Server) -> None:
        super().__init__(f"PostgreSQL ne démarre pas : {server.facts.get('fatal')}")
        self.database = server.facts.get("database_with_invalid_page")


class NoRoomError(RestoreError):
    """The copy does not fit on its disk."""


@dataclass(frozen=True)
class Restore:
    """One plan (planner.py), where its data go, and the folder that records how far it is."""

    plan: Plan
    data: Path
    folder: Path
    # This is called every second with the progress, and may raise to abandon the restore.
    report: Callable[..., None]

    def files(self) -> None:
        """Restore the backup's files, unless this plan already has."""
        restored_plan = self.folder / PLAN
        if restored_plan.exists() and json.loads(restored_plan.read_bytes()) == self.plan:
            return
        for path in (
            restored_plan,
            self.folder / END,
            self.folder / STOP,
            self.data / "postmaster.pid",
        ):
            path.unlink(missing_ok=True)
        restore_command.with_retries(self._run_pgbackrest, self.plan["stanzas"][0])
        selection.mark_excluded(self.data, self.plan.get("excluded", ()))
        self._reserve_used_timelines()
        replace(restored_plan, json.dumps(self.plan))

    def _reserve_used_timelines(self) -> None:
        """Create history files, since PostgreSQL's new timeline is the first that has none."""
        used = range(self.plan.get("last_timeline", 0) + 1, self.plan.get("free", 0))
        for timeline in used[:MOST_SKIPPED]:
            (self.data / f"pg_wal/{timeline:08X}.history").touch()

    def _run_pgbackrest(self) -> None:
        stanza, *other_stanzas = self.plan["stanzas"]
        # pgBackRest would look for a later timeline's history in the backup's stanza only.
        timeline = "current" if other_stanzas else self.plan["timeline"]
        command, _ = stanzas.restore_access(stanza)
        argv = [
            *command,
            f"--pg1-path={self.data}",
            "--archive-mode=off",
            "--delta",
            processes(),
            f"--set={self.plan['label']}",
            f"--target-timeline={timeline}",
            *(f"--db-exclude={oid}" for oid in self.plan.get("excluded", ())),
        ]
        with (
            tempfile.TemporaryFile("w+", errors="replace") as output,
            subprocess.Popen([*argv, "restore"], stdout=output, stderr=output) as work,
        ):
            try:
                while work.poll() is None:
                    self.report(phase="files", **copied("restore"))
                    with contextlib.suppress(subprocess.TimeoutExpired):
                        work.wait(POLL_SECONDS)
            finally:
                work.terminate()
            if work.returncode:
                output.seek(0)
                reason = output.read().rpartition("ERROR: ")[2]
                raise OSError(f"sauvegarde {self.plan['label']} : {' '.join(reason.split())}")

    @contextlib.contextmanager
    def served(self, *options: str) -> Iterator[Server]:
        """Replay WAL and yield the server; raise RestoreError unless it reached its target."""
        for name in (FAILED, OUTAGE):
            (self.folder / name).unlink(missing_ok=True)
        target = self._target_options()
        with self._replayed(*options, *target) as server:
            # With a target, PostgreSQL only starts once it has met a later commit. Without one, it
            # also starts after a damaged segment, so it must have asked for the end of the WAL.
            if server.ready and (target or (self.folder / END).exists()):
                self._refuse_early_stop(server)
                yield server
                return
        self._require_target_reached(server)
        # The target is the very last commit, so the replay is told to stop at its last record.
        with self._replayed(*options, f"--recovery-target-lsn={server.facts['lsn']}") as again:
            if not again.ready:
                raise StartError(again)
            yield again

    def _target_options(self) -> list[str]:
        """Return PostgreSQL's recovery target, or nothing to replay all the WAL."""
        if "lsn" in self.plan:  # it is the end of a backup, or the record before a DROP DATABASE
            return [f"--recovery-target-lsn={self.plan['lsn']}"]
        if self.plan["target"] is None:
            return []
        moment = datetime.fromtimestamp(self.plan["target"], UTC)
        return [f"--recovery-target-time={moment:%Y-%m-%d %H:%M:%S.%f}+00"]

    @contextlib.contextmanager
    def _replayed(self, *options: str) -> Iterator[Server]:
        """Start PostgreSQL, and yield it once it accepts connections or has exited."""
        command = f"{sys.executable} {restore_command.__file__} {self.folder} %f %p"
        recovery = [
            f"--restore-command={command}",
            "--recovery-target-action=promote",
            f"--recovery-target-timeline={self.plan['timeline']}",
        ]
        server = Server(self.data, [*recovery, *options])
        try:
            self._report_replay(server)
            while not server.ready_or_exited.wait(POLL_SECONDS):
                self._report_replay(server)
            yield server
        except Exception:
            if not server.ready:
                server.abort()  # the disk may be filling up
            raise
        finally:
            server.stop()

    def _report_replay(self, server: Server) -> None:
        first = self.plan["consistent"]
        segment = server.facts.get("segment")
        done = max(number(segment) - first, 0) if segment else 0
        total = self.plan["last"] - first
        self.report(phase="wal", done=done * SEGMENT_BYTES, total=total * SEGMENT_BYTES)

    def _reached(self, server: Server) -> float:
        """Return the date of the last replayed commit, or else of the backup."""
        if "commit" not in server.facts:
            return self.plan["stop"]
        return max(self.plan["stop"], datetime.fromisoformat(server.facts["commit"]).timestamp())

    def _refuse_early_stop(self, server: Server) -> None:
        """Raise RestoreError if the commit that ended the replay was dated by a fast clock."""
        record = self.folder / STOP
        reached = self._reached(server)
        # A target that is the very date of a commit has been reached, whatever follows it.
        if "stop" in server.facts and reached != self.plan["target"]:
            date = datetime.fromisoformat(server.facts["stop"]).timestamp()
            position = lsn(server.facts["lsn"])
            replace(record, json.dumps({"position": position, "date": date, "reached": reached}))
        stop = stored(record)
        if not stop:
            return
        if early_stop.is_early(self.plan, self.data, self.folder, stop["position"], stop["date"]):
            raise RestoreError(FAST_CLOCK, stop["reached"])
        record.unlink()

    def _require_target_reached(self, server: Server) -> None:
        """Raise RestoreError with where the WAL ended, unless that is the target itself."""
        facts = server.facts
        if (self.folder / OUTAGE).exists():
            raise OutageError((self.folder / OUTAGE).read_text())
        if not server.ready and TARGET_NOT_REACHED not in facts.get("fatal", ""):
            raise StartError(server)
        reached = self._reached(server)
        if self.plan["target"] is not None and reached >= self.plan["target"]:
            return
        # The recovery may have ended, so another attempt has to restore the files again.
        (self.folder / PLAN).unlink()
        raise RestoreError(self._why_wal_ended(facts.get("segment", "de la sauvegarde")), reached)

    def _why_wal_ended(self, last_segment: str) -> str:
        failed = self.folder / FAILED
        if failed.exists():
            return f"le segment de WAL {failed.read_text()} manque au dépôt, ou est illisible"
        if (self.folder / END).exists():
            return f"le WAL archivé s'arrête avant ce moment, au segment {last_segment}"
        return f"le segment de WAL {last_segment} est abîmé"


@contextlib.contextmanager
def restored(
    restore: Restore, require_room: Callable[[int], None], *options: str
) -> Iterator[Server]:
    """Restore and serve a plan, adding the excluded databases that turn out to be needed.

    ``require_room`` is given the bytes of each addition, and may raise.
    """
    data, folder, report = restore.data, restore.folder, restore.report
    added = stored(folder / ADDED).get("oids", [])
    plan = selection.widen(restore.plan, added) if added else restore.plan
    while plan.get("excluded"):
        attempt = Restore(plan, data, folder, report)
        attempt.files()
        with contextlib.ExitStack() as running:
            try:
                server = running.enter_context(attempt.served(*selection.SERVER_OPTIONS, *options))
                needed = selection.lacking(plan, data)
                reason = "une base a été renommée ou copiée depuis la sauvegarde"
            except (StartError, DumpError) as error:
                if (folder / FAILED).exists():
                    raise RestoreError(str(error)) from None  # the repository lacks a file
                needed = _blamed(error, data) if len(added) < MOST_ADDED else set()
                reason = f"la copie partielle ne s'ouvre pas ({error})"
            else:
                if not needed:
                    yield server
                    return
        # When no excluded database is known to be the cause, they are all restored.
        oids = sorted(needed & plan["excluded"].keys()) or sorted(plan["excluded"])
        more = {oid: plan["excluded"][oid] for oid in oids}
        report(phase="widen", reason=reason, databases=[one["name"] for one in more.values()])
        require_room(selection.total_size(more))
        added += oids
        replace(folder / ADDED, json.dumps({"oids": added}))
        plan = selection.widen(plan, oids)
    whole = Restore(plan, data, folder, report)
    whole.files()
    with whole.served(*options) as server:
        yield server


def _blamed(error: Exception, data: Path) -> set[str]:
    """Return the OID of the excluded database whose empty pages stopped the replay, if any.

    A few WAL records read a page without holding its image, as when a hash index is vacuumed. See
    https://github.com/pgbackrest/pgbackrest/issues/1782 for another case.
    """
    if isinstance(error, StartError) and error.database:
        return selection.excluded_origins(data, error.database)
    return set()


def _print(**progress: object) -> None:
    print(json.dumps({"at": time.time(), **progress}), flush=True)


def main(plan: Plan, options: list[str]) -> None:
    """Restore, then serve until the container is stopped."""

    def require_room(size: int) -> None:
        free = shutil.disk_usage(FOLDER).free
        needed = size + plan.get("reserve", 0)
        if free < needed:
            raise NoRoomError(f"{free >> 20} Mio libres, {needed >> 20} nécessaires")

    def report(**progress: object) -> None:
        _print(**progress)
        require_room(0)

    try:
        with restored(Restore(plan, DATA, FOLDER, report), require_room, *options) as server:
            _print(error="", peak_kib=resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
            server.process.wait()
    except NoRoomError as error:
        _print(error=str(error), reached=None, outage=False, full=True)
    except (RestoreError, OSError) as error:
        reached = getattr(error, "reached", None)
        _print(error=str(error), reached=reached, outage=isinstance(error, OutageError))


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):  # the engine stops it with SIGINT
        main(json.loads(sys.argv[1]), sys.argv[2:])

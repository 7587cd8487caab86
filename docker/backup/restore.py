"""Restore a backup, replay WAL, and serve the data only if recovery reached its target.

``restore.py PLAN [OPTION…]`` prints its progress as lines of JSON; the last one has ``error``.
The options are PostgreSQL's. When it is started again with the same plan, it keeps the files whose
checksums are right, and resumes the replay from its last restartpoint.
"""

from __future__ import annotations

import contextlib
import json
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from backup import restore_command, stanzas
from backup.archives import copied, processes, replace
from backup.restore_command import END, FAILED, OUTAGE, PLAN, OutageError
from backup.restored_server import Server
from backup.timelines import MOST_SKIPPED
from backup.wal_index import SEGMENT_BYTES, number

DATA = Path("/var/lib/citadelle/pgdata")
FOLDER = Path("/var/lib/citadelle/restauration")
POLL_SECONDS = 1
TARGET_NOT_REACHED = "recovery ended before configured recovery target"


class RestoreError(Exception):
    """A failed restore, explained in French; ``reached`` is the last recoverable moment."""

    def __init__(self, reason: str, reached: float | None = None) -> None:
        super().__init__(reason)
        self.reached = reached


@dataclass(frozen=True)
class Restore:
    """One plan (restore_plan.py), where its data go, and the folder that records how far it is."""

    plan: dict[str, Any]
    data: Path
    folder: Path
    # This is called every second with the progress, and may raise to abandon the restore.
    report: Callable[..., None]

    def files(self) -> None:
        """Restore the backup's files, unless this plan already has."""
        restored_plan = self.folder / PLAN
        if restored_plan.exists() and json.loads(restored_plan.read_bytes()) == self.plan:
            return
        for path in (restored_plan, self.folder / END, self.data / "postmaster.pid"):
            path.unlink(missing_ok=True)
        restore_command.with_retries(self._run_pgbackrest, stanzas.of_plan(self.plan)[0])
        self._reserve_used_timelines()
        replace(restored_plan, json.dumps(self.plan))

    def _reserve_used_timelines(self) -> None:
        """Create history files, since PostgreSQL's new timeline is the first that has none."""
        used = range(self.plan.get("last_timeline", 0) + 1, self.plan.get("free", 0))
        for timeline in used[:MOST_SKIPPED]:
            (self.data / f"pg_wal/{timeline:08X}.history").touch()

    def _run_pgbackrest(self) -> None:
        stanza, *other_stanzas = stanzas.of_plan(self.plan)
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
                yield server
                return
        self._require_target_reached(server)
        # The target is the very last commit, so the replay is told to stop at its last record.
        with self._replayed(*options, f"--recovery-target-lsn={server.facts['lsn']}") as again:
            if not again.ready:
                raise RestoreError(f"PostgreSQL ne démarre pas : {again.facts.get('fatal')}")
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
        finally:
            server.stop()

    def _report_replay(self, server: Server) -> None:
        first = self.plan["consistent"]
        segment = server.facts.get("segment")
        done = max(number(segment) - first, 0) if segment else 0
        total = self.plan["last"] - first
        self.report(phase="wal", done=done * SEGMENT_BYTES, total=total * SEGMENT_BYTES)

    def _require_target_reached(self, server: Server) -> None:
        """Raise RestoreError with where the WAL ended, unless that is the target itself."""
        facts = server.facts
        if (self.folder / OUTAGE).exists():
            raise OutageError((self.folder / OUTAGE).read_text())
        if not server.ready and TARGET_NOT_REACHED not in facts.get("fatal", ""):
            raise RestoreError(f"PostgreSQL ne démarre pas : {facts.get('fatal')}")
        reached = self.plan["stop"]
        if "commit" in facts:
            reached = max(reached, datetime.fromisoformat(facts["commit"]).timestamp())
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


def _print(**progress: object) -> None:
    print(json.dumps({"at": time.time(), **progress}), flush=True)


def main(plan: dict[str, Any], options: list[str]) -> None:
    """Restore, then serve until the container is stopped."""
    restore = Restore(plan, DATA, FOLDER, _print)
    try:
        restore.files()
        with restore.served(*options) as server:
            _print(error="", peak_kib=resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
            server.process.wait()
    except (RestoreError, OSError) as error:
        reached = getattr(error, "reached", None)
        _print(error=str(error), reached=reached, outage=isinstance(error, OutageError))


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):  # the engine stops it with SIGINT
        main(json.loads(sys.argv[1]), sys.argv[2:])

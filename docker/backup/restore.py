"""Restore a backup, replay WAL, and serve the data only if recovery reached its target.

``restore.py PLAN [OPTION…]`` prints its progress as lines of JSON; the last one has ``error``.
Started again with the same plan, it goes on: files by their checksums, replay from its last
restartpoint. The options are PostgreSQL's.
"""

from __future__ import annotations

import contextlib
import json
import re
import resource
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from backup import restore_command, stanzas
from backup.archives import copied, processes, replace
from backup.restore_command import END, FAILED, OUTAGE, PLAN, OutageError
from backup.timelines import MOST_SKIPPED
from backup.wal_index import SEGMENT_BYTES, number

DATA, FOLDER = Path("/var/lib/citadelle/pgdata"), Path("/var/lib/citadelle/restauration")
SETTINGS = "/etc/citadelle/restore.conf"
# Replay needs these limits to be high enough. The keys are their names in the control file.
LIMITS = {
    "max_prepared_xacts": "max_prepared_transactions",
    "max_locks_per_xact": "max_locks_per_transaction",
}
POLL_SECONDS = 1
# These parse the log of a recovery. No client can connect before the "ready" line.
FACTS = {
    "segment": re.compile(r'LOG:  restored log file "([0-9A-F]{24})"'),
    "lsn": re.compile(r"LOG:  redo done at (\w+/\w+)"),
    "commit": re.compile(r"LOG:  last completed transaction was at log time (.+)"),
    "fatal": re.compile(r"(?:FATAL|PANIC):  (?!the database system is)(.+)"),
    "ready": re.compile(r"LOG:  (database system is ready to accept connections)"),
}
SHORT = "recovery ended before configured recovery target"


class RestoreError(Exception):
    """A failed restore, explained in French; ``reached`` is the last recoverable moment."""

    def __init__(self, reason: str, reached: float | None = None) -> None:
        super().__init__(reason)
        self.reached = reached


def limit_options(programs: str, data: Path) -> list[str]:
    """Return the options by which the data's prepared transactions and locks fit in the copy.

    Each limit is the higher of the control file's value and the current setting. It is not raised
    further: after a restore in place, Patroni starts the primary with the control file's values.
    """

    def output_of(*argv: str) -> str:
        found = subprocess.run(argv, capture_output=True, check=False, env={"LC_ALL": "C"})
        return found.stdout.decode(errors="replace")

    control = output_of(f"{programs}/pg_controldata", str(data))
    then = {name: int(n) for name, n in re.findall(r"^(\w+) setting: +(\d+)$", control, re.M)}
    files = ("-D", str(data), f"--config-file={SETTINGS}")
    now = {
        n: int(output_of(f"{programs}/postgres.distrib", "-C", n, *files) or 0)
        for n in LIMITS.values()
    }
    return [f"--{name}={max(then.get(short, 0), now[name])}" for short, name in LIMITS.items()]


class Server:
    """PostgreSQL on restored data, and what its log has said so far."""

    def __init__(self, data: Path, options: Sequence[str]) -> None:
        programs = f"/usr/lib/postgresql/{(data / 'PG_VERSION').read_text().strip()}/bin"
        # Debian's binary is used, since docker/postgres/launch.py would pin the cluster's
        # parameters.
        argv = [f"{programs}/postgres.distrib", f"--data-directory={data}"]
        argv += [
            f"--config-file={SETTINGS}",
            "--lc-messages=C",
            *limit_options(programs, data),
            *options,
        ]
        (data / "postmaster.pid").unlink(missing_ok=True)
        self.process = subprocess.Popen(argv, stderr=subprocess.PIPE, text=True, errors="replace")
        self.facts: dict[str, str] = {}
        self.settled = threading.Event()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        for line in self.process.stderr or ():
            print(line, end="", file=sys.stderr)
            if not self.settled.is_set():
                self.facts |= {
                    k: seen[1] for k, fact in FACTS.items() if (seen := fact.search(line))
                }
            if "ready" in self.facts:
                self.settled.set()
        self.settled.set()

    def stop(self) -> None:
        """Shut it down cleanly."""
        self.process.send_signal(signal.SIGINT)
        self.process.wait()


@dataclass(frozen=True)
class Restore:
    """One plan (restore_plan.py), where its data go, and the folder that records how far it is."""

    plan: dict[str, Any]
    data: Path
    folder: Path
    # Called every second; it may raise to give up.
    tell: Callable[..., None]

    def files(self) -> None:
        """Restore the backup's files, unless this plan already has."""
        done = self.folder / PLAN
        if done.exists() and json.loads(done.read_bytes()) == self.plan:
            return
        for path in (done, self.folder / END, self.data / "postmaster.pid"):
            path.unlink(missing_ok=True)
        restore_command.with_retries(self._copy, stanzas.of_plan(self.plan)[0])
        # PostgreSQL takes the first number without a history file for its new timeline.
        taken = range(self.plan.get("last_timeline", 0) + 1, self.plan.get("free", 0))
        for timeline in taken[:MOST_SKIPPED]:
            (self.data / f"pg_wal/{timeline:08X}.history").touch()
        replace(done, json.dumps(self.plan))

    def _copy(self) -> None:
        stanza, *others = stanzas.of_plan(self.plan)
        # pgBackRest would look for a later timeline's history in the backup's stanza only.
        timeline = "current" if others else self.plan["timeline"]
        argv = [
            *stanzas.restore_access(stanza)[0],
            f"--pg1-path={self.data}",
            "--archive-mode=off",
            "--delta",
            processes(),
        ]
        argv += [f"--set={self.plan['label']}", f"--target-timeline={timeline}"]
        with (
            tempfile.TemporaryFile("w+", errors="replace") as output,
            subprocess.Popen([*argv, "restore"], stdout=output, stderr=output) as work,
        ):
            try:
                while work.poll() is None:
                    self.tell(phase="files", **copied("restore"))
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
        """Replay WAL and yield the server; RestoreError unless it reached its target."""
        for name in (FAILED, OUTAGE):
            (self.folder / name).unlink(missing_ok=True)
        target, until = self.plan["target"], []
        if "lsn" in self.plan:  # found by a first replay: citadelle/recovery/restore/copies.py
            until = [f"--recovery-target-lsn={self.plan['lsn']}"]
        elif target is not None:
            moment = datetime.fromtimestamp(target, UTC)
            until = [f"--recovery-target-time={moment:%Y-%m-%d %H:%M:%S.%f}+00"]
        with self._replayed(*options, *until) as server:
            # With a target, PostgreSQL only starts once it has met a later commit.
            if "ready" in server.facts and (until or (self.folder / END).exists()):
                yield server
                return
        self._refuse_short(server.facts)
        # The target is the very last commit that there is.
        with self._replayed(*options, f"--recovery-target-lsn={server.facts['lsn']}") as again:
            if "ready" not in again.facts:
                raise RestoreError(f"PostgreSQL ne démarre pas : {again.facts.get('fatal')}")
            yield again

    @contextlib.contextmanager
    def _replayed(self, *options: str) -> Iterator[Server]:
        command = f"{sys.executable} {restore_command.__file__} {self.folder} %f %p"
        own = [f"--restore-command={command}", "--recovery-target-action=promote"]
        own.append(f"--recovery-target-timeline={self.plan['timeline']}")
        server, first = Server(self.data, [*own, *options]), self.plan["consistent"]
        try:
            while True:
                segment = server.facts.get("segment")
                done = max(number(segment) - first, 0) if segment else 0
                total = self.plan["last"] - first
                self.tell(phase="wal", done=done * SEGMENT_BYTES, total=total * SEGMENT_BYTES)
                if server.settled.wait(POLL_SECONDS):
                    break
            yield server
        finally:
            server.stop()

    def _refuse_short(self, facts: dict[str, str]) -> None:
        """Raise RestoreError with where the WAL ended, unless that is the target itself."""
        if (self.folder / OUTAGE).exists():
            raise OutageError((self.folder / OUTAGE).read_text())
        if "ready" not in facts and SHORT not in facts.get("fatal", ""):
            raise RestoreError(f"PostgreSQL ne démarre pas : {facts.get('fatal')}")
        commit = datetime.fromisoformat(facts["commit"]).timestamp() if "commit" in facts else 0
        reached, target = max(commit, self.plan["stop"]), self.plan["target"]
        if target is not None and reached >= target:
            return
        (self.folder / PLAN).unlink()
        failed, last = self.folder / FAILED, facts.get("segment", "de la sauvegarde")
        if failed.exists():
            reason = f"le segment de WAL {failed.read_text()} manque au dépôt, ou est illisible"
        elif (self.folder / END).exists():
            reason = f"le WAL archivé s'arrête avant ce moment, au segment {last}"
        else:
            reason = f"le segment de WAL {last} est abîmé"
        raise RestoreError(reason, reached)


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

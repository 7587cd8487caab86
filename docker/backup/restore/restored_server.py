"""Run PostgreSQL on restored data, and follow its recovery in its log."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
import threading
from collections.abc import Sequence
from pathlib import Path

SETTINGS = "/etc/citadelle/restore.conf"
# Replay needs these limits to be high enough. The keys are their names in the control file.
LIMITS = {
    "max_prepared_xacts": "max_prepared_transactions",
    "max_locks_per_xact": "max_locks_per_transaction",
}
CONTROL_SETTING = re.compile(r"^(\w+) setting: +(\d+)$", re.MULTILINE)
# These parse the log of a recovery. No client can connect before the "ready" line.
FACTS = {
    "segment": re.compile(r'LOG:  restored log file "([0-9A-F]{24})"'),
    "lsn": re.compile(r"LOG:  redo done at (\w+/\w+)"),
    "commit": re.compile(r"LOG:  last completed transaction was at log time (.+)"),
    "stop": re.compile(r"LOG:  recovery stopping before \w+ of transaction \d+, time (.+)"),
    "fatal": re.compile(r"(?:FATAL|PANIC):  (?!the database system is)(.+)"),
    "database_with_invalid_page": re.compile(r"WARNING:  page \d+ of relation \S+/(\d+)/\w+ "),
    "ready": re.compile(r"LOG:  (database system is ready to accept connections)"),
}


class Server:
    """A running PostgreSQL; ``facts`` holds the last match of each of `FACTS` in its log."""

    def __init__(self, data: Path, options: Sequence[str]) -> None:
        major = (data / "PG_VERSION").read_text().strip()
        programs = f"/usr/lib/postgresql/{major}/bin"
        argv = [
            # This is Debian's binary: docker/postgres/launch.py would pin the cluster's parameters.
            f"{programs}/postgres.distrib",
            f"--data-directory={data}",
            f"--config-file={SETTINGS}",
            "--lc-messages=C",
            *limit_options(programs, data),
            *options,
        ]
        (data / "postmaster.pid").unlink(missing_ok=True)
        self.process = subprocess.Popen(argv, stderr=subprocess.PIPE, text=True, errors="replace")
        self.facts: dict[str, str] = {}
        self.ready_or_exited = threading.Event()
        threading.Thread(target=self._read_log, daemon=True).start()

    @property
    def ready(self) -> bool:
        """Whether it has ended its recovery and accepted connections."""
        return "ready" in self.facts

    def _read_log(self) -> None:
        for line in self.process.stderr or ():
            print(line, end="", file=sys.stderr)
            if self.ready:
                continue  # later lines may quote a client's text
            for name, pattern in FACTS.items():
                if match := pattern.search(line):
                    self.facts[name] = match[1]
            if "ready" in self.facts:
                self.ready_or_exited.set()
        self.ready_or_exited.set()

    def abort(self) -> None:
        """Shut it down at once, even while it replays the copy of a large database."""
        self.process.send_signal(signal.SIGQUIT)
        self.process.wait()

    def stop(self) -> None:
        """Shut it down cleanly."""
        self.process.send_signal(signal.SIGINT)
        self.process.wait()


def limit_options(programs: str, data: Path) -> list[str]:
    """Return the options by which the data's prepared transactions and locks fit in the copy.

    Each limit is the higher of the control file's value and the current setting. It is not raised
    further: after a restore in place, Patroni starts the primary with the control file's values.
    """
    control = dict(CONTROL_SETTING.findall(_output_of(f"{programs}/pg_controldata", str(data))))
    files = ("-D", str(data), f"--config-file={SETTINGS}")
    options = []
    for control_name, name in LIMITS.items():
        in_backup = int(control.get(control_name, 0))
        configured = int(_output_of(f"{programs}/postgres.distrib", "-C", name, *files) or 0)
        options.append(f"--{name}={max(in_backup, configured)}")
    return options


def _output_of(*argv: str) -> str:
    done = subprocess.run(argv, capture_output=True, check=False, env={"LC_ALL": "C"})
    return done.stdout.decode(errors="replace")

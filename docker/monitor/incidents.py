"""Record in etcd what PostgreSQL's log says of a crash or a stall, for `invoke status`."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from failover.keys import Keys, encoded
from log import log_files

from citadelle.shared.etcd_keys import HEALTH

PERIOD_SECONDS = 1.0
# PostgreSQL starts beside the monitor, so the end of what it has already logged is read too.
REREAD_BYTES = 1 << 18
# An error explains a crash or a stall that follows within this time.
EXPLAINS_SECONDS = 120
TEXT_LENGTH = 200
# These count the container's processes that the kernel killed for memory, in cgroup 2 and 1.
OOM_COUNTERS = (
    Path("/sys/fs/cgroup/memory.events"),
    Path("/sys/fs/cgroup/memory/memory.oom_control"),
)

ROUTINE = b'"error_severity":"LOG"'
SUPERVISORS = (b'"backend_type":"postmaster"', b'"backend_type":"startup"')
CHILD_ENDED = re.compile(r"\(PID \d+\) (was terminated by signal|exited with exit code) \d+")
# These SQLSTATE classes are a lack of resources, a system error and an internal error.
SERVER_FAULTS = ("53", "58", "XX")
TOO_MANY_CONNECTIONS = "53300"
UNKNOWN_CAUSE = "PostgreSQL, son conteneur ou sa machine s'est arrêté brutalement"


def oom_kills() -> int:
    """Return how many of the container's processes the kernel has killed for lack of memory."""
    for path in OOM_COUNTERS:
        if path.exists() and (found := re.search(r"(?m)^oom_kill (\d+)$", path.read_text())):
            return int(found[1])
    return 0


def _is_server_fault(entry: dict[str, Any]) -> bool:
    if entry["error_severity"] == "PANIC":
        return True
    if entry.get("backend_type") == "postmaster":
        return bool(entry["message"].startswith("could not "))
    # An application's function can raise any code with any text; its errors have a context.
    code = entry.get("state_code", "")
    return (
        code.startswith(SERVER_FAULTS) and code != TOO_MANY_CONNECTIONS and "context" not in entry
    )


class Incidents:
    """Follow the log, in a thread of its own since a disk may block it."""

    def __init__(
        self, name: str, call: Callable[..., Any], directory: Path = log_files.DIRECTORY
    ) -> None:
        self.name, self.call = name, call
        self._reader = log_files.Reader(directory)
        if newest := max(log_files.names(directory), default=""):
            self._reader.name = newest
            self._reader.offset = max(0, (directory / newest).stat().st_size - REREAD_BYTES)
        self._oom_kills = oom_kills()
        self._fault, self._fault_time = "", 0.0
        self._ended = ""
        # This is why PostgreSQL last stopped or restarted, until it has recovered.
        self._cause = ""
        self._is_recovering = False
        # This is the error recorded for the current stall; it is None outside a stall.
        self._stall: str | None = None
        self._records: dict[str, dict[str, Any]] = {}

    def turn(self, keys: Keys, probe_error: str) -> float:
        """Read the new lines and store what they reveal; return the seconds until the next turn."""
        lines = self._reader.read()
        for line in lines:
            if ROUTINE not in line or any(mark in line for mark in SUPERVISORS):
                self._read(line)
        # This names the step of the probe that does not end, such as a write of the WAL.
        step = keys.json(HEALTH + self.name).get("stalled")
        error = probe_error or self._recent_fault(time.time())
        if not step:
            self._stall = None
        elif self._stall is None or (error and not self._stall):
            cause = f"{step} ; PostgreSQL a donné cette erreur : {error}" if error else step
            self._records["stall"] = {"time": int(time.time()), "cause": cause[: 2 * TEXT_LENGTH]}
            self._stall = error
        self._store(keys)
        more_are_waiting = sum(map(len, lines)) >= log_files.BATCH_BYTES
        return 0 if more_are_waiting else PERIOD_SECONDS

    def _store(self, keys: Keys) -> None:
        if not keys.rows:  # etcd has not been read yet
            return
        for kind, record in list(self._records.items()):
            name = f"incidents/{self.name}/{kind}"
            if record["time"] > keys.json(name).get("time", 0):
                self.call("/kv/put", {"key": keys.key(name), "value": encoded(json.dumps(record))})
            del self._records[kind]

    def _recent_fault(self, moment: float) -> str:
        return self._fault if moment - self._fault_time < EXPLAINS_SECONDS else ""

    def _read(self, line: bytes) -> None:
        try:
            entry = json.loads(line)
            logged = datetime.fromisoformat(entry["timestamp"].removesuffix(" UTC"))
            message = entry["message"]
        except (ValueError, KeyError, TypeError):  # the first line read may be incomplete
            return
        moment = logged.replace(tzinfo=UTC).timestamp()
        if _is_server_fault(entry):
            self._fault, self._fault_time = message[:TEXT_LENGTH], moment
        if entry.get("backend_type") == "postmaster":
            self._read_postmaster(message, moment)
        elif entry.get("backend_type") == "startup":
            self._read_startup(message, moment)

    def _read_postmaster(self, message: str, moment: float) -> None:
        # The entry's detail is left out, since it holds the process's SQL.
        if CHILD_ENDED.search(message):
            self._ended = message
        elif message == "terminating any other active server processes":
            self._cause = self._explain(self._ended, moment)
            self._record_crash(moment)
        elif message == "received immediate shutdown request":
            self._cause = self._cause or "Patroni a arrêté PostgreSQL sans checkpoint"
        elif message.startswith("database system is ready"):
            self._cause = ""

    def _explain(self, ended: str, moment: float) -> str:
        """Return why a process ended, from the postmaster's message."""
        known_kills, self._oom_kills = self._oom_kills, oom_kills()
        if "by signal 9" in ended and self._oom_kills > known_kills:
            return f"le noyau a tué un processus faute de mémoire ({ended})"
        if fault := self._recent_fault(moment):
            return f"{ended}, après « {fault} »"
        return ended

    def _read_startup(self, message: str, moment: float) -> None:
        if message.startswith("database system was interrupted"):
            self._is_recovering = True
        elif message.startswith("starting backup recovery"):  # a copy always looks interrupted
            self._is_recovering = False
        elif message.startswith(("redo starts", "redo is not required")) and self._is_recovering:
            self._is_recovering = False
            self._record_crash(moment)

    def _record_crash(self, moment: float) -> None:
        self._records["crash"] = {"time": int(moment), "cause": self._cause or UNKNOWN_CAUSE}

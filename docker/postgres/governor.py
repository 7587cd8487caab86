"""Stop a session before it exhausts the memory, disk space or locks that all sessions share.

PostgreSQL limits each operation, but neither a session nor all sessions together. Without memory,
the kernel kills one process and PostgreSQL restarts them all. Without space for WAL it stops, and
without locks nobody can log in. While memory is short, a large session that asks for more gets
PostgreSQL's "out of memory" error; if that is not enough, sessions are terminated. Before that, the
large idle sessions of transaction pools are ended, since they hold nothing but caches. launch.py
starts this program with PostgreSQL, and it exits when PostgreSQL does.

    governor.py POSTMASTER SUPERUSER PORT
"""

from __future__ import annotations

import contextlib
import os
import re
import resource
import select
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

CGROUP = Path("/sys/fs/cgroup")
SETTINGS = Path("/etc/citadelle/postgresql.base.conf")
# These are shares of the container's memory: the least that one process may allocate; the total
# allocation beyond which large sessions get no more; and the total use beyond which one is
# terminated. The rest is a margin for growth between checks.
ONE, PROMISED, ALL = 1 / 4, 0.7, 0.85
BUFFERS_MB = re.compile(r"^shared_buffers = '(\d+)MB'$", re.M)
# A session below SMALL always gets memory. While total use is below CALM, no session is inspected.
SMALL, CALM = 1 / 64, 1 / 4
# Beyond this total use, large idle pooled sessions are recycled, at this interval at most.
RECYCLE, RECYCLE_SECONDS = 0.4, 0.5
RECYCLED_SIZE = 1 / 256
# Two cores fill at most this much memory a second (measured: 0.35 GB/s for a sort). It sets the
# polling interval.
BYTES_PER_SECOND = 4e9
POLL_SECONDS, LEAST_SECONDS = 0.5, 0.05
# Time for a session to end and give its memory back, before the next one is chosen.
END_SECONDS = 0.3
# This matches the process titles of client backends (capturing the role), parallel workers and
# autovacuum workers, whose ANALYZE runs the functions of a table's indexes.
SESSION = re.compile(
    r"postgres: \S+: "
    r"(?:(?!walsender )(\S+) \S+ (?:\[local\]|\S+\(\d+\))|parallel worker|autovacuum worker)"
)
# A session's temporary files, or a folder of them that its workers share, are named after it.
TEMPORARY = re.compile(r"pgsql_tmp(\d+)\.")
# PostgreSQL holds more locks than its settings say, so this asks it for a few locks for each
# connection. It prints nothing, and fails when the lock table is about to be full.
PROBE = """
SELECT FROM generate_series(1, 2 * current_setting('max_connections')::int) AS number
HAVING count(pg_try_advisory_xact_lock_shared(-1, number)) = 0"""
# Reading a shared catalog then fails too, so this uses functions instead of views, and the governor
# sends a signal instead of calling pg_terminate_backend(). Locks are listed in the order of their
# hash: the first ones are a fair sample, and reading them all would let HAProxy's checks fail.
GREEDIEST = """
WITH sample AS (SELECT (lock).* FROM (SELECT pg_lock_status() AS lock LIMIT 30000) AS listed),
held AS (
    SELECT pid, backend_type, count(*) / sum(count(*)) OVER () AS share,
        sum(count(*)) OVER (PARTITION BY usesysid) AS of_role
    FROM sample JOIN pg_stat_get_activity(NULL) USING (pid)
    WHERE NOT fastpath AND mode <> 'SIReadLock' GROUP BY pid, usesysid, backend_type
)
SELECT pid || ' ' || ceil(100 * share) AS greediest FROM held
WHERE backend_type = 'client backend'
    -- Locks that replay holds for the primary are no reason to end every small reader.
    AND (NOT pg_is_in_recovery() OR share * current_setting('max_connections')::int > 1)
ORDER BY of_role DESC, share DESC LIMIT 1"""
# The second probe spares the session if the locks were released since the first one failed.
LOCKS = rf"""
\set greediest
{PROBE} \watch 0.5
{GREEDIEST} \gset
{PROBE};
\if :ERROR \echo :greediest \endif
SELECT pg_sleep(0.2) \gset
\echo again
"""
# PgBouncer shows a certificate, and only in a transaction pool does the name of an application end
# with an address but no port (docker/extension/settings.c). Such a session has no client while it
# is idle. PgBouncer hands out the latest first, so one that has rested is not about to get one.
IDLE_POOLED = """
SELECT count(*) FILTER (WHERE pg_terminate_backend(pid)) FROM pg_stat_get_activity(NULL)
WHERE pid = ANY ('{%s}') AND state = 'idle' AND state_change < clock_timestamp() - interval '1 s'
    AND ssl_client_dn IS NOT NULL AND application_name ~ '(^| )- [0-9.]+$'
    -- A longer name may have been cut just before its port.
    AND octet_length(application_name) < 63
"""
# docker/extension/probe.c leaves the logins of this name out of the log.
UNLOGGED = {
    "PGAPPNAME": "citadelle-monitor",
    "PGOPTIONS": "-c search_path=pg_catalog -c log_disconnections=off -c pgaudit.log=ddl,role",
}


class Memory:
    """The container's memory, as the kernel counts it (cgroup 1 or 2)."""

    def __init__(self) -> None:
        folder, usage, limit = CGROUP, "memory.current", "memory.max"
        if not (folder / limit).exists():
            folder /= "memory"
            usage, limit = "memory.usage_in_bytes", "memory.limit_in_bytes"
        self._usage, self._stat = folder / usage, folder / "memory.stat"
        machine = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
        found = (folder / limit).read_text().strip()
        self.limit = min(machine, int(found)) if found.isdigit() else machine

    def held(self) -> int:
        """Return the bytes that the kernel cannot reclaim: everything but the page cache."""
        rows = dict(row.split() for row in self._stat.read_text().splitlines())
        cache = int(rows["inactive_file"]) + int(rows["active_file"])
        return int(self._usage.read_text()) - cache


class Session(NamedTuple):
    """A backend's private memory: resident (``held``) and allocated (``mapped``)."""

    process: Path
    role: str
    held: int
    mapped: int
    is_idle: bool = False


def session(process: Path) -> Session | None:
    """Return what the kernel says of a session; None for any other process."""
    try:
        # The title may hold any bytes: it shows a client's name before authentication.
        title, status = (
            (process / file).read_text(errors="replace") for file in ("cmdline", "status")
        )
    except OSError:  # gone meanwhile
        return None
    named = SESSION.match(title)
    sizes = {name: int(kib) * 1024 for name, kib in re.findall(r"^(\w+):\s+(\d+) kB", status, re.M)}
    if not named or "RssAnon" not in sizes:
        return None
    is_idle = title.rstrip("\0 ").endswith(") idle")
    return Session(process, named[1] or "", sizes["RssAnon"], sizes["VmData"], is_idle)


def greediest(sessions: Iterable[Session]) -> Session:
    """Return the largest session of the role whose sessions hold most together."""
    found = list(sessions)
    roles: Counter[str] = Counter()
    for one in found:
        roles[one.role] += one.held
    return max(found, key=lambda one: (roles[one.role], one.held))


class Shares:
    """Keeps all sessions together within the container's memory."""

    def __init__(self, memory: Memory) -> None:
        self._memory = memory
        self._short = True  # an earlier governor may have left the limits lowered
        self._ended: set[Path] = set()
        self._most = int(memory.limit * ONE)
        # The large idle sessions at the last check, unless memory is plentiful.
        self.recyclable: list[Session] = []

    def follow(self, settings: str) -> tuple[int, int]:
        """Take the settings as they are now; return the bounds of one process, soft and hard."""
        limit = self._memory.limit
        buffers = sum(map(int, BUFFERS_MB.findall(settings))) * 2**20
        most = int(max(limit * ONE, limit * PROMISED - buffers))
        self._short |= most != self._most  # every session gets its bound anew
        self._most = most
        return most, limit

    def look(self) -> float:
        """Limit or terminate sessions as needed; return the bytes still free to allocate."""
        limit, held = self._memory.limit, self._memory.held()
        self.recyclable = []
        if held < limit * CALM and not self._short:
            return limit * PROMISED - held
        sessions = [one for process in Path("/proc").glob("[0-9]*") if (one := session(process))]
        large = [one for one in sessions if one.mapped > limit * SMALL]
        promised = held + sum(max(one.mapped - one.held, 0) for one in large)
        free = limit * PROMISED - promised
        if promised > limit * RECYCLE:
            self.recyclable = [o for o in sessions if o.is_idle and o.held > limit * RECYCLED_SIZE]
        # One that failed for want of memory is no longer large, and may grow again.
        self._bound(large if free < 0 else sessions, short=free < 0)
        held = self._memory.held()  # it may have changed a lot during the scan
        if held > limit * ALL and promised - self._being_freed(sessions) > limit * ALL:
            self._terminate_greediest(sessions)
        return free

    def _being_freed(self, sessions: Iterable[Session]) -> int:
        """Return the memory still held by terminated sessions, which may take seconds to exit."""
        return sum(max(one.held, one.mapped) for one in sessions if one.process in self._ended)

    def _bound(self, sessions: Iterable[Session], *, short: bool) -> None:
        """Set the sessions' RLIMIT_DATA: their size if memory is short, else the maximum."""
        # Only the soft limit changes, because this account could not raise a hard limit again.
        most, hard = self._most, self._memory.limit
        for one in sessions if short or self._short else ():
            soft = min(one.mapped, most) if short else most
            with contextlib.suppress(ProcessLookupError):
                resource.prlimit(int(one.process.name), resource.RLIMIT_DATA, (soft, hard))
        self._short = short

    def _terminate_greediest(self, sessions: Iterable[Session]) -> None:
        """Terminate the greediest session that has not been signalled yet."""
        self._ended = {process for process in self._ended if process.exists()}
        if left := [one for one in sessions if one.process not in self._ended]:
            one = greediest(left)
            self._ended.add(one.process)
            end(one.process, f"{one.held >> 20} Mio quand la mémoire manquait")


def spilled(folder: Path) -> Counter[str]:
    """Return the bytes of each process's temporary files, by its number."""
    sizes: Counter[str] = Counter()
    for entry in folder.glob("pgsql_tmp*"):
        with contextlib.suppress(OSError):  # gone meanwhile
            files = entry.iterdir() if entry.is_dir() else [entry]
            sizes[TEMPORARY.match(entry.name)[1]] += sum(file.stat().st_size for file in files)
    return sizes


def leave_room(folder: Path) -> None:
    """End the session with the most temporary files once all of them take more than is left."""
    sizes = spilled(folder)
    if not sizes:
        return
    disk = os.statvfs(folder)
    number, size = sizes.most_common(1)[0]
    if sizes.total() > disk.f_bavail * disk.f_frsize and session(Path("/proc") / number):
        end(Path("/proc") / number, f"{size >> 20} Mio de fichiers temporaires sur un disque plein")


def end(process: Path, what: str) -> None:
    """Terminate a session, log why, and wait briefly for it to exit."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(int(process.name), signal.SIGTERM)
        print(f"Session {process.name} arrêtée, qui tenait {what}.", flush=True)
    limit = time.monotonic() + END_SECONDS
    while process.exists() and time.monotonic() < limit:
        time.sleep(0.01)


def psql(user: str, port: str) -> list[str]:
    """Return the command of a local psql that prints bare rows."""
    argv = ["psql", "--host=/run/postgresql", f"--port={port}", f"--username={user}"]
    argv += ["--dbname=postgres", "--no-psqlrc", "--quiet"]
    return [*argv, "--tuples-only", "--no-align", "--field-separator= "]


class Recycler:
    """Ends idle pooled sessions, through a psql for which the governor never waits."""

    def __init__(self, user: str, port: str) -> None:
        self._command = psql(user, port)
        self._running: subprocess.Popen[str] | None = None
        self._due = 0.0

    def recycle(self, sessions: list[Session]) -> None:
        """End those of these sessions that rest in a transaction pool."""
        if self._running:
            if self._running.poll() is None:
                return
            if count := int(self._running.communicate()[0] or 0):
                print(f"Sessions inactives du pooler recyclées, faute de mémoire : {count}.")
                sys.stdout.flush()
            self._running = None
        if sessions and time.monotonic() > self._due:
            self._due = time.monotonic() + RECYCLE_SECONDS
            query = IDLE_POOLED % ",".join(one.process.name for one in sessions)
            self._running = subprocess.Popen(
                [*self._command, f"--command={query}"],
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                env=os.environ | UNLOGGED,
                text=True,
            )


class LockWatch:
    """Ends the greediest session when the lock table is about to be full, as a psql reports."""

    def __init__(self, user: str, port: str) -> None:
        # The sleep limits attempts to one a second, since a starting or stopping server logs each
        # refusal. stdbuf makes psql print each line at once. psql exits with the governor, because
        # `invoke audit` takes its connection as evidence that the governor runs.
        argv = ["setpriv", "--pdeathsig", "TERM", "sh", "-c", 'sleep 1; exec "$@"', "sh"]
        self._command = [*argv, "stdbuf", "--output=L", *psql(user, port)]
        self._start()

    def _start(self) -> None:
        names = {"PGAPPNAME": "governor", "PGOPTIONS": "-c search_path=pg_catalog"}
        self._psql = subprocess.Popen(
            self._command,
            bufsize=0,  # select() does not see the lines of a buffer
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,  # of a server that takes no connection yet, or no longer
            env=os.environ | names,
        )
        self._ask()

    def _ask(self) -> None:
        with contextlib.suppress(BrokenPipeError):  # `wait` will see that it has exited
            self._psql.stdin.write(LOCKS.encode())

    def wait(self, seconds: float) -> None:
        """Wait for psql's next line, for that long at most, and act on it."""
        if not select.select([self._psql.stdout], [], [], seconds)[0]:
            return
        line = self._psql.stdout.readline().decode()
        if not line:
            self._psql.communicate()
            self._start()
        # psql also prints an empty line when the probe fails.
        match line.split():
            case [pid, percent]:
                end(Path("/proc") / pid, f"{percent} % des verrous quand ils manquaient")
            case ["again"]:  # in the same session, since a new one may not get in
                self._ask()


def main(postmaster: int, user: str, port: str) -> None:
    """Watch for as long as this PostgreSQL lives."""
    shares, locks = Shares(Memory()), LockWatch(user, port)
    recycler = Recycler(user, port)
    temporary = Path(f"/proc/{postmaster}/cwd/base/pgsql_tmp")
    while Path(f"/proc/{postmaster}").exists():
        with contextlib.suppress(OSError):  # it has ended, or its file is being delivered
            bounds = shares.follow(SETTINGS.read_text(encoding="utf-8", errors="replace"))
            resource.prlimit(postmaster, resource.RLIMIT_DATA, bounds)
        free = shares.look()
        with contextlib.suppress(OSError):  # there may be no memory left for a psql
            recycler.recycle(shares.recyclable)
        leave_room(temporary)
        locks.wait(min(POLL_SECONDS, max(free / BYTES_PER_SECOND, LEAST_SECONDS)))


if __name__ == "__main__":
    main(int(sys.argv[1]), *sys.argv[2:])

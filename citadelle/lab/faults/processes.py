"""Send signals to the processes of a container, selected by the start of their command line.

In ``pgN``, process 1 is Patroni acting as init; the daemon is its child, PostgreSQL its adopted
child (patroni/__main__.py). From inside, a kernel lets nobody kill or stop process 1.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime

from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.lab.faults.fault import FaultContext
from citadelle.shared.data_paths import PGDATA

# Basic regular expressions on a process's command line, its arguments separated by blanks.
# Patroni's script names its interpreter `python`, and docker/failover/start `python3`.
PYTHON = r"^/opt/patroni/bin/python3\? "
PATRONI = f"{PYTHON}/opt/patroni/bin/patroni "
FAILOVER_AGENT = f"{PYTHON}-m failover"
POSTGRES = r"^\(postgres:\|/usr/lib/postgresql/[0-9]*/bin/postgres \)"
HAPROXY = "^/usr/sbin/haproxy "

EACH = shell.load(__file__, "each_process.sh")
STOP_BRIEFLY = shell.load(__file__, "stop_briefly.sh")
# The state of a process that a signal has stopped (proc_pid_stat(5)).
STOPPED = "T"
HAPROXY_INFO = "echo show info | socat - /run/haproxy/stats.sock"
# Docker notices the end of a container in milliseconds, or in seconds on a busy machine.
END_SECONDS = 10.0
POSTMASTER = f'read -r pid < {PGDATA}/postmaster.pid && kill -KILL "$pid"'


def each(container: str, pattern: str, *command: str, user: str = "", needed: bool = True) -> str:
    """Run a command with the PID of each matching process as its last argument; return the output.

    Raises:
        CitadelleError: when it succeeded for none although one is needed.
    """
    reached = "" if needed else "1"
    return engine.execute(container, "sh", "-c", EACH, "sh", pattern, reached, *command, user=user)


def states(container: str, pattern: str) -> list[str]:
    """Return the kernel's state letter for each matching process."""
    output = each(container, pattern, "sh", "-c", 'cat "/proc/$1/stat"', "sh", needed=False)
    return [_state(line) for line in output.splitlines()]


def _state(stat: str) -> str:
    """Return the letter that follows the program's name in /proc/PID/stat; empty without one."""
    return stat.rpartition(")")[2].strip()[:1]


@contextmanager
def _may_end(container: str) -> Iterator[None]:
    """Ignore the command's failure if the container ended, since that kills the shell too."""
    before = _run_state(container)
    try:
        yield
    except CitadelleError as error:
        reason = str(error)
        wait_until(
            lambda: reason if _run_state(container) == before else None, container, END_SECONDS
        )


def _run_state(container: str) -> tuple[bool, datetime]:
    """Return whether the container runs, and since when."""
    state = engine.containers.get(container)
    return state.running, state.started


def kill_postmaster(container: str) -> None:
    """Send SIGKILL to the postmaster, as the account that it runs under."""
    engine.execute(container, "sh", "-c", POSTMASTER)


def kill_patroni(container: str) -> None:
    """Send SIGKILL to Patroni's daemon; its init then ends the container, unless it is stopped."""
    with _may_end(container):
        each(container, PATRONI, "kill", "-KILL")


def freeze_patroni(container: str) -> None:
    """Send SIGSTOP to Patroni's daemon: PostgreSQL goes on, but the lease is not renewed."""
    each(container, PATRONI, "kill", "-STOP")


def freeze_failover_agent(container: str) -> None:
    """Send SIGSTOP to the failover agent (docker/failover)."""
    each(container, FAILOVER_AGENT, "kill", "-STOP")


def thaw(container: str) -> None:
    """Send SIGCONT to Patroni's daemon and to the Python programs beside it, stopped or not."""
    each(container, PYTHON, "kill", "-CONT", needed=False)


def stall(context: FaultContext, node: str, seconds: float) -> None:
    """Stop every process of a node except its init for so many seconds, and record if it worked.

    One command does it from inside, because `docker pause` takes seconds more on a busy machine.
    """
    argv = ("sh", "-c", STOP_BRIEFLY, "sh", str(seconds), f"{PGDATA}/postmaster.pid")
    if _state(engine.execute(context.container(node), *argv)) == STOPPED:
        context.stalled.add(node)


def crash_haproxy(container: str, user: str) -> None:
    """Send SIGKILL to HAProxy's worker; its master exits, and Docker restarts the container."""
    with _may_end(container):
        each(container, HAPROXY, "kill", "-KILL", user=user)


def reload_haproxy(container: str) -> None:
    """Have HAProxy's master, through its init, read its files again and replace its worker."""
    engine.execute(container, "sh", "-c", "kill -USR2 1")


def haproxy_worker(container: str) -> int:
    """Return the PID of the HAProxy worker that takes new connections."""
    found = re.search(r"^Pid: (\d+)$", engine.execute(container, "sh", "-c", HAPROXY_INFO), re.M)
    if found is None:
        raise CitadelleError(f"{container} : HAProxy ne dit pas quel processus sert")
    return int(found[1])


def limit_files(container: str, soft: int | None) -> None:
    """Limit the size in bytes of the files that PostgreSQL may write; None lifts the limit.

    Only the soft limit moves, so that the same account can lift it again; a PostgreSQL that
    Patroni started meanwhile never had it.
    """
    value = "unlimited" if soft is None else str(soft)
    command = 'prlimit --fsize="$1:" --pid "$2"'
    each(container, POSTGRES, "sh", "-c", command, "sh", value, needed=soft is not None)


def init_is_stopped(container: str) -> bool:
    """Return whether process 1 is stopped by a signal."""
    return _state(engine.execute(container, "cat", "/proc/1/stat")) == STOPPED

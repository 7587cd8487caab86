"""Remove Patroni's needless delays when a primary steps down, since clients wait for them.

Patroni 4.1 first runs two ``postgres -C`` that only a standby cluster needs (``demote`` in ha.py).
It then looks at a stopping PostgreSQL once a second; and when it sees the shutdown checkpoint while
the last segment is still being archived, it sleeps another one before it releases the lock
(``on_shutdown``). Here it looks more often, and waits for the postmaster's end first: it then goes
on as after any quick stop.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from pathlib import Path

import psutil
from patroni import postgresql
from patroni.ha import Ha
from patroni.postgresql import Postgresql
from patroni.postgresql.rewind import Rewind

from overrides import override, require

# For the last segment, on a busy machine. Behind a backlog, Patroni's own way is the quicker.
LAST_SEGMENT_SECONDS, BACKLOG_SEGMENTS = 2.0, 2
_stepping_down = ContextVar("stepping_down", default=False)


def _demote_at_once(loop: Ha, mode: str) -> object:
    token = _stepping_down.set(mode != "demote-cluster")
    try:
        return _demote(loop, mode)
    finally:
        _stepping_down.reset(token)


def _archive_command_if_needed(rewind: Rewind) -> object:
    return None if _stepping_down.get() else _archive_command(rewind)


def _stop_without_sleep(
    server: Postgresql,
    *arguments: object,
    on_shutdown: Callable[[int, int], None] | None = None,
    **named: object,
) -> object:
    if on_shutdown is None or not (postmaster := server.is_running()):
        return _stop(server, *arguments, on_shutdown=on_shutdown, **named)

    def unless_stopped(checkpoint: int, previous: int) -> None:
        waiting = [*Path(server.wal_dir).glob("archive_status/*.ready")]
        try:
            postmaster.wait(0 if len(waiting) > BACKLOG_SEGMENTS else LAST_SEGMENT_SECONDS)
        except psutil.TimeoutExpired:
            on_shutdown(checkpoint, previous)

    return _stop(server, *arguments, on_shutdown=unless_stopped, **named)


_demote = override(Ha, "demote", "mode", _demote_at_once)
_archive_command = override(Rewind, "get_archive_command", "", _archive_command_if_needed)
_stop = override(
    Postgresql,
    "stop",
    "mode block_callbacks checkpoint on_safepoint on_shutdown before_shutdown stop_timeout",
    _stop_without_sleep,
)
require(Postgresql, "is_running", "wal_dir")
require(postgresql, "STOP_POLLING_INTERVAL")
postgresql.STOP_POLLING_INTERVAL = 0.05

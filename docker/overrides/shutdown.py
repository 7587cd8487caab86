"""Remove Patroni's needless delays when a primary steps down and comes back as a standby.

Patroni 4.1 first runs two ``postgres -C`` to learn an archive_command that patroni.yml pins. It
then looks at a stopping PostgreSQL once a second; and when it sees the shutdown checkpoint while
the last segment is still being archived, it sleeps another one before it releases the lock
(``on_shutdown``). Here it looks more often, and waits for the postmaster's end first.

PostgreSQL ends only once its archiver has. If the repository is frozen, the archiver is
interrupted, so that the node can come back as a standby: the segments stay marked as ready, and are
sent later.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import psutil
from patroni import postgresql
from patroni.postgresql import Postgresql
from patroni.postgresql.rewind import Rewind
from postgres.launch import start_detached

from overrides import override, require

# The postmaster is given this long to archive its last segment, even on a busy machine.
LAST_SEGMENT_SECONDS = 2.0
# With more segments than this to archive, it is quicker to let Patroni release the lock first.
BACKLOG_SEGMENTS = 2
# The archiver is interrupted once no segment has left for this long.
STALLED_SECONDS = 5.0


def _pinned_archive_command(rewind: Rewind) -> object:
    return rewind._postgresql.config.get("parameters")["archive_command"] or None


def _stop_without_sleep(
    server: Postgresql,
    *args: object,
    on_shutdown: Callable[[int, int], None] | None = None,
    **kwargs: object,
) -> object:
    if on_shutdown is None or not (postmaster := server.is_running()):
        return _patroni_stop(server, *args, on_shutdown=on_shutdown, **kwargs)

    def unless_stopped(checkpoint: int, previous: int) -> None:
        has_backlog = _count_ready_segments(server) > BACKLOG_SEGMENTS
        timeout = 0 if has_backlog else LAST_SEGMENT_SECONDS
        if not _exits_within(postmaster, timeout):
            on_shutdown(checkpoint, previous)
            _await_archiver(server, postmaster)

    return _patroni_stop(server, *args, on_shutdown=unless_stopped, **kwargs)


def _count_ready_segments(server: Postgresql) -> int:
    return len([*Path(server.wal_dir).glob("archive_status/*.ready")])


def _exits_within(postmaster: psutil.Process, seconds: float) -> bool:
    try:
        postmaster.wait(seconds)
    except psutil.TimeoutExpired:
        return False
    return True


def _await_archiver(server: Postgresql, postmaster: psutil.Process) -> None:
    """Wait while archiving advances; then kill the pgBackRest that PostgreSQL still waits for."""
    previous = None
    remaining = _count_ready_segments(server)
    while remaining != previous:
        if _exits_within(postmaster, STALLED_SECONDS):
            return
        previous = remaining
        remaining = _count_ready_segments(server)
    with suppress(psutil.NoSuchProcess):
        for process in postmaster.children(recursive=True):
            if process.name() == "pgbackrest":
                process.kill()


override(Rewind, "get_archive_command", "1891379fa88e", _pinned_archive_command)
override(postgresql.postmaster, "pg_ctl_start", "20cbe9d1ae8d", start_detached)
_patroni_stop = override(Postgresql, "stop", "8eaeff34ac3e", _stop_without_sleep)
require(Postgresql, "is_running", "wal_dir")
require(postgresql, "STOP_POLLING_INTERVAL")
postgresql.STOP_POLLING_INTERVAL = 0.05

"""A switchover does not wait a second for a PostgreSQL that has already stopped.

Patroni 4.1 looks at a stopping PostgreSQL once a second; and when it sees the shutdown checkpoint
while the last segment is still being archived, it sleeps another one before it releases the lock
(``on_shutdown`` in ha.py). Here it looks more often, and waits for the postmaster's end first: it
then goes on as after any quick stop. Imported by api.py.
"""

from __future__ import annotations

from collections.abc import Callable

import psutil
from patroni import postgresql
from patroni.postgresql import Postgresql

# One segment takes a quarter of it; behind a backlog, Patroni's own way is the quicker.
LAST_SEGMENT_SECONDS = 0.6
_stop = Postgresql.stop


def _stop_without_sleep(
    server: Postgresql,
    *arguments: object,
    on_shutdown: Callable[[int, int], None] | None = None,
    **named: object,
) -> object:
    if on_shutdown is None or not (postmaster := server.is_running()):
        return _stop(server, *arguments, on_shutdown=on_shutdown, **named)

    def unless_stopped(checkpoint: int, previous: int) -> None:
        try:
            postmaster.wait(LAST_SEGMENT_SECONDS)
        except psutil.TimeoutExpired:
            on_shutdown(checkpoint, previous)

    return _stop(server, *arguments, on_shutdown=unless_stopped, **named)


Postgresql.stop = _stop_without_sleep
postgresql.STOP_POLLING_INTERVAL = 0.05

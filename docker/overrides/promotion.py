"""Promote at once onto an unused timeline number, and keep a damaged standby from being preferred.

PostgreSQL takes the first number without a history file, and reads no archive for it here
(docker/monitor/fetch-wal). So the numbers that etcd knows get an empty one.
"""

from __future__ import annotations

import re
import signal
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil
from backup.repository.timelines import MOST_SKIPPED
from failover.others import touched_within
from patroni.ha import Ha
from patroni.postgresql import Postgresql

from citadelle.shared import markers
from overrides import override, require

# Touched by docker/monitor/nosync.py.
NOSYNC = Path(markers.NOSYNC)
# Touched by it too, while a sound standby should be promoted instead of this one. It expires, so
# that this one is promoted after all if the other has not taken the lock.
NOFAILOVER, NOFAILOVER_SECONDS = Path(markers.NOFAILOVER), 20
SYNC = Path(markers.SYNC)
CLOSED = Path(markers.PROMOTE_CLOSED)
# The title of the process that replays the WAL, which has the cluster's name if there is one.
STARTUP = re.compile(r"postgres: (\S+: )?startup *($|recovering|waiting)")
WAKE_SECONDS = 0.1


def _histories(server: Postgresql) -> tuple[int, dict[int, Path]]:
    """Return the last timeline that has a history, and all the files."""
    files = Path(server.wal_dir).glob("[0-9A-F]" * 8 + ".history")
    found = {int(path.stem, 16): path for path in files}
    with_content = [number for number, path in found.items() if path.stat().st_size > 0]
    return max(with_content, default=1), found


def _skip_taken_timelines(loop: Ha) -> bool:
    """Before a promotion, create an empty history file for each number that is taken."""
    if not _patroni_prepromote(loop):
        return False
    own, _ = _histories(loop.state_handler)
    taken = range(own + 1, loop.dcs.timeline_taken + 1)
    for number in taken[:MOST_SKIPPED]:
        Path(loop.state_handler.wal_dir, f"{number:08X}.history").touch()
    return True


def _start_on_own_timeline(server: Postgresql, *args: object, **kwargs: object) -> object:
    """Delete an interrupted promotion's empty history files, which a standby would follow."""
    own, files = _histories(server)
    for number in files:
        if number > own:
            files[number].unlink()
    return _patroni_start(server, *args, **kwargs)


def _repeat_request(startup: psutil.Process) -> None:
    """Send the startup process the signal of a promotion, until it ends."""
    with suppress(psutil.NoSuchProcess):
        while True:
            startup.send_signal(signal.SIGUSR2)
            time.sleep(WAKE_SECONDS)


def _wake_until_promoted(server: Postgresql, seconds: int) -> object:
    """Keep PostgreSQL from sleeping for ``wal_retrieve_retry_interval`` before its promotion.

    It does so if the request arrives just as it starts a walreceiver, unless another signal follows
    (``WaitForWALToBecomeAvailable``). Patroni's reload, just before, makes it start one.
    """
    postmaster = server.is_running()
    for child in postmaster.children() if postmaster else ():
        with suppress(psutil.NoSuchProcess):
            if STARTUP.match(" ".join(child.cmdline())):
                threading.Thread(target=_repeat_request, args=(child,), daemon=True).start()
    return _patroni_wait(server, seconds)


def _healthiest_or_closed(loop: Ha) -> bool:
    """Let the candidate of a manual failover take the lock while PostgreSQL is still starting.

    NOFAILOVER is checked here too, since Patroni takes its own tags from its configuration alone.
    """
    server, order = loop.state_handler, loop.cluster.failover
    if CLOSED.exists() and server.is_starting() and order and order.candidate == server.name:
        CLOSED.unlink()
        return True
    if touched_within(NOFAILOVER, NOFAILOVER_SECONDS):
        return False
    return bool(_patroni_is_healthiest(loop))


def _effective_tags(loop: Ha) -> dict[str, Any]:
    """Apply the marker files to Patroni's tags; NOSYNC takes precedence over SYNC."""
    tags = _patroni_tags(loop)
    if SYNC.exists() and not tags.get("nosync"):
        tags["sync_priority"] = tags.get("sync_priority") or 1
    if touched_within(NOFAILOVER, NOFAILOVER_SECONDS):
        tags = {**tags, "nofailover": True, "failover_priority": 0}
    if NOSYNC.exists():
        return {**tags, "nosync": True, "sync_priority": 0}
    return dict(tags)


require(Ha, "state_handler", "dcs", "cluster")
require(Postgresql, "wal_dir", "is_starting", "is_running", "name")
_patroni_prepromote = override(
    Ha, "process_sync_replication_prepromote", "29eb4b23136e", _skip_taken_timelines
)
_patroni_is_healthiest = override(Ha, "is_healthiest_node", "98e358ccbbda", _healthiest_or_closed)
_patroni_tags = override(Ha, "get_effective_tags", "9eb97ad50f94", _effective_tags)
_patroni_wait = override(Postgresql, "_wait_promote", "fcd04219acbf", _wake_until_promoted)
_patroni_start = override(Postgresql, "start", "3dfac79dd0cb", _start_on_own_timeline)

"""Follow the new leader of a switchover as soon as it has the lock.

Patroni 4.1 makes the former primary and the other standbys sleep for two seconds, so that somebody
has taken the lock when they look. The new primary's commits wait for one of them all that time.
"""

from __future__ import annotations

import sys
import time
from contextlib import suppress
from types import SimpleNamespace

from patroni import ha
from patroni.exceptions import DCSError

from overrides import method, require

POLL_SECONDS = 0.02


def _sleep(seconds: float) -> None:
    """Sleep for Patroni's HA loop; in those two places, only until another node is the leader."""
    caller = sys._getframe(1)
    # After any other stop, the new primary must be running to tell whether a rewind is needed.
    is_graceful = caller.f_code is _demote.__code__ and caller.f_locals["mode"] == "graceful"
    if not (is_graceful or caller.f_code is _leader_race.__code__):
        time.sleep(seconds)
        return
    loop, deadline = caller.f_locals["self"], time.monotonic() + seconds
    while time.monotonic() < deadline:
        with suppress(DCSError):
            leader = loop.dcs.get_cluster().leader
            if leader and leader.name != loop.state_handler.name:
                return
        time.sleep(POLL_SECONDS)


require(ha, "time")
_demote = method(ha.Ha, "demote", "7509bc3d903d")
_leader_race = method(ha.Ha, "process_unhealthy_cluster", "bc3061d2195f")
ha.time = SimpleNamespace(**vars(time) | {"sleep": _sleep})

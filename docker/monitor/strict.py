"""Report commits that SYNCHRONOUS_STRICT blocks, and end its suspension once a standby is back."""

from __future__ import annotations

import logging
from collections import deque

from failover.keys import Keys

from monitor.node import Node

PERIOD_SECONDS = 1.0
# A site that has chosen SYNCHRONOUS_STRICT=non is not asked every second.
CHOSEN_SECONDS = 60.0
SETTING = "synchronous_mode_strict"
# Commits count as blocked after this many of the primary's checks, which outlast a failover.
BLOCKED_CHECKS = 10


class SecondCopy:
    """The primary's record of how long its commits have been waiting for any standby."""

    def __init__(self) -> None:
        self._positions = deque[int](maxlen=BLOCKED_CHECKS)
        self._checks_without_standby = 0
        self._flushed = 0

    def update(self, position: int, flushed: int, *, missing: bool) -> None:
        """Take one check into account; ``flushed`` is the most advanced standby's position."""
        self._positions.append(position)
        self._flushed = max(self._flushed, flushed)
        self._checks_without_standby = self._checks_without_standby + 1 if missing else 0

    @property
    def is_late(self) -> bool:
        """Whether no standby is synchronous, or none has what was written that long ago."""
        if self._checks_without_standby >= BLOCKED_CHECKS:
            return True
        return len(self._positions) == BLOCKED_CHECKS and self._flushed < self._positions[0]


def turn(name: str, keys: Keys) -> float:
    """Run one check; return the seconds until the next one."""
    if keys.primary != name or keys.json("config").get(SETTING) is not False:
        return PERIOD_SECONDS
    states = [keys.json(f"members/{node}").get("replication_state") for node in keys.sync_standbys]
    if "streaming" not in states:
        return PERIOD_SECONDS
    # The file is read again, since `invoke up` may have just delivered SYNCHRONOUS_STRICT=non.
    node = Node()
    if not node.settings["etcd3"]["shared"][SETTING]:
        return CHOSEN_SECONDS
    logging.info("un réplica est synchrone : SYNCHRONOUS_STRICT est rétabli")
    node.ask("localhost", "/config", {SETTING: True}, "PATCH")
    return PERIOD_SECONDS

"""Put SYNCHRONOUS_STRICT back in force once a primary that went on alone has a standby again."""

from __future__ import annotations

import logging

from failover.keys import Keys

from monitor.node import Node

PERIOD_SECONDS = 1.0
# A site that has chosen SYNCHRONOUS_STRICT=non is not asked every second.
CHOSEN_SECONDS = 60.0
SETTING = "synchronous_mode_strict"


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

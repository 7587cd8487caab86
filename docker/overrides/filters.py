"""Filter the values that a pod reads from etcd; etcd3.py applies these filters."""

from __future__ import annotations

import json
import re
from typing import Any

from citadelle.shared.etcd_keys import TIMELINES

WORD = re.compile(r"\w*")
# What Patroni writes of a member (Ha.touch_member, 4.1.6), without its two addresses.
STATE = frozenset(
    {"checkpoint_after_promote", "pause", "pending_restart", "pending_restart_reason"}
    | {"receive_lsn", "replay_lsn", "replication_state", "role", "scheduled_restart", "state"}
    | {"tags", "timeline", "version", "xlog_location"}
)


def shared(found: Any, ours: Any) -> Any:  # noqa: ANN401  # JSON
    """Return ``found`` as far as ``ours`` has the same names and the same types of plain values."""
    if isinstance(ours, dict):
        given = found if isinstance(found, dict) else {}
        return {name: shared(given[name], value) for name, value in ours.items() if name in given}
    if isinstance(ours, list):  # nothing in it is the operator's to change
        return ours
    if type(found) is not type(ours):
        return ours
    # A string must be a single word, so that it cannot hold a command line or a line break.
    if isinstance(found, str) and not WORD.fullmatch(found):
        return ours
    return found


def member(found: Any, addresses: dict[str, str]) -> dict[str, Any]:  # noqa: ANN401  # JSON
    """Return what a member says of its state; its addresses are those that we know."""
    given = found if isinstance(found, dict) else {}
    return {name: given[name] for name in STATE & given.keys()} | addresses


def parsed(text: str) -> Any:  # noqa: ANN401  # JSON
    """Return None for what is not JSON."""
    try:
        return json.loads(text)
    except ValueError:
        return None


def taken(nodes: dict[str, dict[str, Any]]) -> int:
    """Return the highest timeline of a member, or that docker/monitor/history.py has noted."""
    system_id = nodes.get("initialize", {}).get("value")
    timelines: list[int] = []
    for key, node in nodes.items():
        if key == f"{TIMELINES}{system_id}" or key.startswith("members/"):
            value = parsed(node["value"])
            if isinstance(value, dict) and isinstance(value.get("timeline"), int):
                timelines.append(value["timeline"])
    return max(timelines, default=0)

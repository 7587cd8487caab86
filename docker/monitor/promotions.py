"""Record in etcd that this node took the leader lock although no operator had asked for it."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from typing import Any

from failover.keys import Keys, encoded
from failover.others import TAKEOVER, touched_within

PERIOD_SECONDS = 1.0
# Older evidence of the failover agent is about another attempt.
EVIDENCE_SECONDS = 30


class Promotions:
    """Follow the leader lock."""

    def __init__(self, name: str, call: Callable[..., Any]) -> None:
        self.name, self.call = name, call
        self._former = ""

    def turn(self, keys: Keys) -> float:
        """Run one check; return the seconds until the next one."""
        if keys.primary == self.name and self._former not in ("", self.name):
            self._record(keys)
        self._former = keys.primary or self._former
        return PERIOD_SECONDS

    def _record(self, keys: Keys) -> None:
        if touched_within(TAKEOVER, EVIDENCE_SECONDS):
            cause = TAKEOVER.read_text(encoding="utf-8")
        elif keys.json("config").get("pause") or self._was_requested(keys):
            return
        else:
            cause = f"{self._former} s'est arrêté, ou a perdu son bail"
        record = {"time": int(time.time()), "node": self.name, "cause": cause}
        self.call("/kv/put", {"key": keys.key("promotion"), "value": encoded(json.dumps(record))})
        TAKEOVER.unlink(missing_ok=True)

    def _was_requested(self, keys: Keys) -> bool:
        """Read /failover as it was when the lock was taken; Patroni clears it just afterwards."""
        query = {"key": keys.key("failover"), "revision": keys.rows["leader"]["mod_revision"]}
        then = Keys(keys.prefix, self.call("/kv/range", query).get("kvs", []))
        return bool(then.json("failover"))

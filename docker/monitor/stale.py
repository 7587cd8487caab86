"""Take a replica out of the reads when it no longer receives what the clients write.

Such a replica cannot tell a quiet primary from a busy one, so the primary judges, and names it in
its health. A replica that reads no such verdict in etcd serves: there may be no primary at all.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any

from failover.keys import Keys, read

from citadelle.shared import markers
from citadelle.shared.etcd_keys import HEALTH
from monitor import eligibility

PERIOD_SECONDS = 1.0
# This outlasts a reconnection. The verdict then takes some 5 s to reach the load balancers, and a
# reader must be gone within 30 s.
STALE_CHECKS = round(15 / eligibility.PERIOD_SECONDS)
# Read by docker/overrides/api.py, for which it expires unless it is touched again.
STALE = Path(markers.STALE)
# docker/overrides/own_writes.py adds a byte to this file before each of Patroni's transactions.
PATRONI_COUNT = Path(markers.TRANSACTIONS)


class Streams:
    """The primary's record of what clients have written, and of what each replica has received."""

    def __init__(self) -> None:
        self._transactions: int | None = None
        # This is the WAL position at the check that followed the clients' last transaction.
        self._written = 0
        self._flushed = Counter[str]()
        self._checks_without_progress = Counter[str]()

    @property
    def stale(self) -> list[str]:
        """The replicas that lack a client's transaction, and have long received nothing."""
        checks = self._checks_without_progress
        return sorted(name for name in checks if checks[name] >= STALE_CHECKS)

    def record_writes(self, transactions: int, position: int) -> None:
        """Note how many writing transactions the clients have ended, and the WAL position."""
        if self._transactions is None:
            self._transactions = transactions
        elif transactions > self._transactions:
            self._transactions = transactions
            self._written = position

    def update(self, replicas: Collection[str], flushed: Mapping[str, int]) -> None:
        """Take one check into account; ``flushed`` has the position of each connected replica."""
        for name in replicas:
            if flushed.get(name, 0) > self._flushed[name]:
                self._flushed[name] = flushed[name]
                self._checks_without_progress[name] = 0
            elif self._flushed[name] < self._written:
                self._checks_without_progress[name] += 1


def patroni_transactions() -> int:
    """Return how many transactions Patroni has begun in this container."""
    return PATRONI_COUNT.stat().st_size if PATRONI_COUNT.exists() else 0


def turn(name: str, call: Callable[..., Any], keys: Keys) -> float:
    """Follow the primary's verdict on this node; return the seconds until the next check."""
    # An etcd member that has lost its quorum would repeat the verdict of a primary that is gone.
    if _is_named(name, keys) and _is_named(name, read(call, keys.prefix, linearizable=True)):
        STALE.touch()
    else:
        STALE.unlink(missing_ok=True)
    return PERIOD_SECONDS


def _is_named(name: str, keys: Keys) -> bool:
    return name in keys.json(f"{HEALTH}{keys.primary}").get("stale", ())

"""Keep a replica that comes back from a freeze or a cut link from reads until it knows its lag.

Patroni compares the replica's position with the last that it has seen of the primary. After an
absence that one is as old, so the replica would seem level, and admit accounts that were withdrawn.
"""

from __future__ import annotations

from dataclasses import dataclass

# The load balancers ask every second or two. A change of accounts takes longer than this.
ABSENT_SECONDS = 10
# What Patroni reads at once may come from its cache, or from an etcd member that was absent too.
SETTLE_SECONDS = 5
# Without etcd, the replica serves again after this long, as do those that were never absent.
MOST_SECONDS = 30


@dataclass
class Checks:
    """When the load balancers last asked, and when they began to again after an absence."""

    last: float | None = None
    resumed: float | None = None

    def knows_lag(self, now: float, etcd_read: float) -> bool:
        """Note a health check, and tell whether the lag that Patroni computes can be trusted."""
        if self.last is not None and now - self.last > ABSENT_SECONDS:
            self.resumed = now
        self.last = now
        if self.resumed is None or abs(now - self.resumed) > MOST_SECONDS:
            return True
        return etcd_read >= self.resumed + SETTLE_SECONDS

"""Learn, on the primary, which nodes have damaged pages: a query or a backup has read one there."""

from __future__ import annotations

import time

from failover.keys import Keys

from citadelle.shared.etcd_keys import HEALTH
from monitor import repository
from monitor.node import Node

PERIOD_SECONDS = 1.0
# The repository is asked more often while it names a node, since that one may have been rebuilt.
REPOSITORY_SECONDS, NAMED_SECONDS = 60, 5


class Damage:
    """The damaged nodes, in a separate thread because the repository may be unreachable."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self._seen_by_backups: set[str] = set()
        self._due = 0.0

    def nodes(self, keys: Keys) -> set[str]:
        """Return the nodes that are known to have a damaged page."""
        reports = keys.below(HEALTH)
        seen_by_queries = {name for name, row in reports.items() if row.get("checksum_failures")}
        return seen_by_queries | self._seen_by_backups

    def turn(self, keys: Keys) -> float:
        """Ask the repository when that is due; return the seconds until the next check."""
        if keys.primary != self.node.name or not self.node.archives:
            self._seen_by_backups = set()
            self._due = 0.0
        elif time.monotonic() >= self._due:
            # If the repository does not answer, its last answer stands until the next try.
            self._due = time.monotonic() + REPOSITORY_SECONDS
            self._seen_by_backups = repository.damaged_nodes()
            if self._seen_by_backups:
                self._due = time.monotonic() + NAMED_SECONDS
        return PERIOD_SECONDS

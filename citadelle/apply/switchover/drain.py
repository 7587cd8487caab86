"""Drain long transactions and session-mode clients before a pause, while other clients go on.

PAUSE would wait for a long transaction with every other client held behind it, so these are waited
for first. That is not enough if they keep overlapping. A database with no other activity is then
paused early: its long-running clients queue as each one finishes, and it is resumed as soon as any
other client needs it.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Sequence
from concurrent import futures
from dataclasses import dataclass, field
from typing import Any, Protocol, TypeVar

from citadelle.apply.switchover import transactions
from citadelle.apply.switchover.transactions import LONG_SECONDS, DrainTimeout, Transaction
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import duration
from citadelle.base.progress import console, plain
from citadelle.clients import pgbouncer
from citadelle.clients.pgbouncer import Connection, Database
from citadelle.model.cluster import Cluster

Found = TypeVar("Found")

POLL_SECONDS = 0.1
# The quiet time required after long transactions: by then, a client's next one would be long.
CALM_SECONDS = LONG_SECONDS + 0.5
# A preparation older than this is run again.
STALE_SECONDS = 5.0
# A database where no transaction begins for so long has no short clients.
IDLE_SECONDS = 2.0
# How long an early pause may hold clients. Added to the real pause, it must stay below
# query_wait_timeout (pgbouncer.ini).
HELD_SECONDS = 25.0


@dataclass(frozen=True)
class DrainOptions:
    """The options of the drain that precedes a pause."""

    drain_timeout: DrainTimeout = field(default_factory=DrainTimeout)
    # The primary will stop: also wait for its direct transactions, and drain session-mode pools.
    direct: bool = False
    # Work that must be done just before the clients are paused, such as a checkpoint.
    prepare: Callable[[], object] | None = None
    # Drain the session-mode pools even though the primary stays.
    sessions: bool = False


class Poolers(Protocol):
    """The control over the poolers' databases that a drain needs."""

    databases: Sequence[Database]

    @property
    def consoles(self) -> dict[str, Connection]:
        """The admin console of each pooler."""

    def begin(self, name: str) -> None:
        """Pause one database."""

    def release(self, name: str) -> None:
        """Resume one database."""

    def keep_alive(self) -> None:
        """Renew the resume timers, so that they do not end the pause."""


class Drain:
    """The state of one wait for long transactions."""

    def __init__(self, cluster: Cluster, poolers: Poolers, wait: DrainOptions) -> None:
        self.cluster, self.poolers, self.asked = cluster, poolers, wait
        writers = any(not database.read_only for database in poolers.databases)
        self.find = transactions.transaction_finder(cluster, writers=writers, direct=wait.direct)
        self.started, self.prepared = time.monotonic(), -math.inf
        self.calm_at: float | None = None
        self.terminated = False
        # By database: its transaction count and when it last changed; the clients that an early
        # pause may hold.
        self.counts: dict[str, tuple[int, float]] = {}
        self.early: dict[str, set[tuple[str, int]]] = {}
        self.named: set[tuple[str, str]] = set()

    def wait(self) -> None:
        """Wait until no transaction is long, or terminate those that are.

        Raises:
            CitadelleError: naming those that are left at the drain timeout.
        """
        while True:
            seen = self._watching(self.find)
            found = [one for one in seen if one.seconds >= LONG_SECONDS or one.pool in self.early]
            if self.calm_at is None:
                # A transaction about to become long would fail the pause, with every client held.
                self.calm_at = time.monotonic() + LONG_SECONDS if seen else 0.0
            if found and self._may_terminate():
                self._terminate(found)
                return
            if found:
                self._go_on_waiting(found)
            elif time.monotonic() >= self.calm_at and not self._prepare():
                return
            self._watching(lambda: time.sleep(POLL_SECONDS))

    def again(self) -> None:
        """Start over after a pause that failed, and was resumed."""
        self.early, self.counts, self.calm_at = {}, {}, time.monotonic() + CALM_SECONDS

    def expired(self) -> bool:
        """Tell whether the drain timeout has passed; it starts after any ``terminate_after``."""
        drain_timeout = self.asked.drain_timeout
        return time.monotonic() - self.started >= drain_timeout.wait + (
            drain_timeout.terminate_after or 0
        )

    def _watching(self, work: Callable[[], Found]) -> Found:
        """Run ``work``; meanwhile, renew the timers and end early pauses that must not last."""
        pool = futures.ThreadPoolExecutor(1)
        task = pool.submit(work)
        pool.shutdown(wait=False)
        while True:
            self.poolers.keep_alive()
            for name, own in list(self.early.items()):
                waiting = {k: r for k, r in self._clients(name).items() if "waiting" in r["state"]}
                if waiting.keys() - own or any(r["wait"] > HELD_SECONDS for r in waiting.values()):
                    self.poolers.release(name)
                    del self.early[name], self.counts[name]
            if futures.wait([task], POLL_SECONDS).done:
                return task.result()

    def _prepare(self) -> bool:
        """Prepare, unless just done, and tell whether it ran; the timeout excludes this time."""
        start = time.monotonic()
        if not self.asked.prepare or start - self.prepared < STALE_SECONDS:
            return False
        self._watching(self.asked.prepare)
        self.prepared = time.monotonic()
        self.started += self.prepared - start
        return True

    def _may_terminate(self) -> bool:
        delay = self.asked.drain_timeout.terminate_after
        due = delay is not None and time.monotonic() - self.started >= delay
        return due and not (self.terminated and self.expired())

    def _terminate(self, found: list[Transaction]) -> None:
        """Terminate transactions with their databases paused, as clients may retry at once."""
        self._prepare()
        self.early.clear()
        for name in {one.pool for one in found} & {d.name for d in self.poolers.databases}:
            self.poolers.begin(name)
        self._watching(lambda: transactions.terminate(self.cluster, found))
        self.terminated = True
        console.print(
            f"  Transactions arrêtées :\n{plain(transactions.format_transactions(found))}"
        )

    def _go_on_waiting(self, found: list[Transaction]) -> None:
        """Report new long transactions and pause idle databases; raise at the drain timeout."""
        waited = time.monotonic() - self.started
        if self.expired():
            raise CitadelleError(
                f"Des transactions durent encore après {duration(waited)} d'attente :\n"
                f"{transactions.format_transactions(found)}\nLes clients continuent. Relancez après leur fin ; "
                "switchover, up, roll, update et rotate attendent davantage avec --wait SECONDES, "
                "et les arrêtent avec --terminate-after SECONDES."
            )
        if new := [one for one in found if (one.database, one.role) not in self.named]:
            self.named |= {(one.database, one.role) for one in new}
            console.print(
                f"  Transactions longues attendues :\n{plain(transactions.format_transactions(new))}"
            )
        self._pause_idle({one.pool for one in found} - self.early.keys())
        if any(one.pool not in self.early for one in found):
            self.calm_at = time.monotonic() + CALM_SECONDS

    def _pause_idle(self, names: set[str]) -> None:
        totals, now = (
            [*map(pgbouncer.transactions, self.poolers.consoles.values())],
            time.monotonic(),
        )
        for name in names & {database.name for database in self.poolers.databases}:
            count = sum(total.get(name, 0) for total in totals)
            known, since = self.counts.setdefault(name, (count, now))
            if count != known:
                self.counts[name] = count, now
            elif now - since >= IDLE_SECONDS:
                self.early[name] = {key for key, row in self._clients(name).items() if row["link"]}
                self.poolers.begin(name)

    def _clients(self, name: str) -> dict[tuple[str, int], dict[str, Any]]:
        return {
            (pooler, row["id"]): row
            for pooler, connection in self.poolers.consoles.items()
            for row in pgbouncer.client_rows(connection)
            if row["database"] == name
        }

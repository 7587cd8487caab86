"""Drain long transactions and session-mode clients before a pause, while other clients go on.

PAUSE would wait for a long transaction with every other client held behind it, so these are waited
for first. That is not enough if they keep overlapping. A database with no other activity is then
paused early: its long-running clients queue as each one finishes, and it is resumed as soon as any
other client needs it.
"""

from __future__ import annotations

import json
import math
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent import futures
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, Protocol, TypeVar

from citadelle.apply.switchover.defaults import WAIT_SECONDS
from citadelle.base import progress
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import duration
from citadelle.base.progress import console, plain
from citadelle.clients import pgbouncer, postgres
from citadelle.clients.patroni import Patroni
from citadelle.clients.pgbouncer import Connection, Database
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import entry
from citadelle.observe.diagnosis import OVERFLOWED
from citadelle.shared.dumps import LOADER

# A transaction is listed from the first age, and is long from the second, which is PAUSE's timeout.
SEEN_SECONDS, LONG_SECONDS = 0.5, 2.0
ANSWER_SECONDS = 10
SHOWN = 5
# The cluster's own sessions use a Unix socket, so they have no client address. A load is not
# waited for: it cannot outlive its primary, and can be run again.
LONG_TRANSACTIONS = f"""
SELECT coalesce(json_agg(json_build_array(pid, extract(epoch FROM xact_start)::text, datname,
  usename, extract(epoch FROM clock_timestamp() - xact_start), host(client_addr))), '[]')
FROM pg_stat_activity WHERE backend_type = 'client backend' AND client_addr IS NOT NULL
AND usename IS DISTINCT FROM '{LOADER}'
AND xact_start < clock_timestamp() - interval '{SEEN_SECONDS} s';
"""  # noqa: S608  # a constant
# Match the start time too: the session may have moved on to another client's transaction.
TERMINATE = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE (pid, extract(epoch FROM xact_start)) IN ({});
"""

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

# The grace period after which no transaction may start. The short period applies after a failed
# attempt: a transaction that opens a second connection waits on the paused pool, so few must start.
GRACE_MS, SHORT_GRACE_MS = 1000, 100
# After this many failed attempts, a transaction idle for this long is assumed to wait that way.
FAILURES, STUCK_SECONDS = 3, 1.5
END_SESSIONS = """
SET pgaudit.log = 'ddl,role';  -- or a line for each look
SET citadelle.drain_grace = {grace};
DO $$
DECLARE
    pids int[] := ARRAY{pids};
    closed timestamptz;
    present bigint;
    running bigint;
BEGIN
    PERFORM set_config('citadelle.drain', pid::text, true) FROM unnest(pids) AS pid;
    closed := clock_timestamp() + interval '{grace} ms' + interval '0.1 s';
    WHILE clock_timestamp() < closed + interval '{seconds} s' LOOP
        PERFORM pg_sleep(0.02), pg_stat_clear_snapshot();
        SELECT count(*), count(*) FILTER (WHERE clock_timestamp() < closed
            OR coalesce(xact_start < closed, state NOT LIKE 'idle%') AND NOT ({forced}
            AND state LIKE 'idle%' AND state_change < clock_timestamp() - interval '{idle} s'))
        INTO present, running FROM pg_stat_activity WHERE pid = ANY (pids);
        EXIT WHEN present = 0;
        PERFORM pg_terminate_backend(pid) FROM pg_stat_activity
        WHERE pid = ANY (pids) AND running = 0;
    END LOOP;
END $$;
SELECT count(*) FROM pg_stat_activity WHERE pid = ANY (ARRAY{pids});
"""


@dataclass(frozen=True)
class DrainTimeout:
    """How many seconds to wait for long transactions, and after how many to end them, if ever."""

    wait: float = WAIT_SECONDS
    terminate_after: float | None = None


@dataclass(frozen=True)
class Transaction:
    """A running transaction; ``pool`` is its PgBouncer database, or empty for a direct session."""

    node: str
    pid: int
    start: str
    database: str
    role: str
    seconds: float
    pool: str

    def __str__(self) -> str:
        way = "par le pooler" if self.pool else "directe"
        return (
            f"base {self.database}, rôle {self.role}, depuis {duration(self.seconds)} "
            f"({way}, {self.node}, pid {self.pid})"
        )


def transaction_finder(
    cluster: Cluster, *, writers: bool, direct: bool
) -> Callable[[], list[Transaction]]:
    """Return a function that lists the transactions of read-only pools, oldest first.

    ``writers`` adds those of all pooled clients; ``direct`` adds the primary's direct sessions.
    """
    leader = Patroni(cluster).leader()
    nodes = [node for node in cluster.pg if writers or node != leader]
    poolers = {str(address) for address in cluster.topology.pooler_addresses()}

    def on(node: str) -> Iterator[Transaction]:
        try:
            output = postgres.run_sql(
                cluster.topology, node, LONG_TRANSACTIONS, seconds=ANSWER_SECONDS
            )
        except CitadelleError:
            if node == leader:
                raise
            return  # a replica that is down has no reader
        for pid, start, database, role, seconds, address in json.loads(output):
            pool = entry(database, "" if node == leader else "_ro") if address in poolers else ""
            if pool or (direct and node == leader and seconds > LONG_SECONDS):
                yield Transaction(node, pid, start, database, role, seconds, pool)

    def find() -> list[Transaction]:
        with ThreadPoolExecutor(len(nodes)) as pool:
            found = [one for some in pool.map(lambda node: [*on(node)], nodes) for one in some]
        return sorted(found, key=lambda one: -one.seconds)

    return find


def await_overflowed(cluster: Cluster, node: str, drain_timeout: DrainTimeout) -> None:
    """Wait for, or end, the transactions whose subtransaction cache has overflowed.

    A restarted replica would refuse connections until they end.

    Raises:
        CitadelleError: naming those that are left at the drain timeout.
    """
    leader = Patroni(cluster).require_leader()

    def find() -> dict[tuple[int, str], Transaction]:
        rows = json.loads(postgres.run_sql(cluster.topology, leader, OVERFLOWED))
        return {(p, at): Transaction(leader, p, at, db, role, s, "") for p, at, db, role, s in rows}

    if not (first := find()):
        return
    named = "\n".join(
        f"    base {one.database}, rôle {one.role}, depuis {duration(one.seconds)} (pid {one.pid})"
        for one in [*first.values()][:SHOWN]
    )
    why = f"Redémarré, {node} resterait fermé jusqu'à leur fin (plus de 64 savepoints) :\n{named}"
    console.print(f"  Transactions attendues. {plain(why)}")
    delay = (
        drain_timeout.wait
        if drain_timeout.terminate_after is None
        else drain_timeout.terminate_after
    )
    deadline = time.monotonic() + delay
    while (left := find().keys() & first) and time.monotonic() < deadline:
        time.sleep(SEEN_SECONDS)  # not `wait_until`: a failed query must not end the wait early
    if left and drain_timeout.terminate_after is None:
        advice = "Relancez après, ou voyez --wait et --terminate-after."
        raise CitadelleError(f"Des transactions durent encore. {why}\n{advice}")
    terminate(cluster, (first[key] for key in left))


def terminate(cluster: Cluster, found: Iterable[Transaction]) -> None:
    """Terminate the sessions of these transactions, which are rolled back."""
    by_node: dict[str, list[str]] = {}
    for one in found:
        by_node.setdefault(one.node, []).append(f"({one.pid:d}, {Decimal(one.start)})")
    for node, rows in by_node.items():
        postgres.run_sql(cluster.topology, node, TERMINATE.format(", ".join(rows)))


def format_transactions(found: Sequence[Transaction]) -> str:
    """Format the oldest transactions, one per line."""
    more = [f"… et {len(found) - SHOWN} de plus"] if len(found) > SHOWN else []
    return "\n".join(f"    {one}" for one in (*found[:SHOWN], *more))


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
        self.find = transaction_finder(cluster, writers=writers, direct=wait.direct)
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
        # A listing can outlast STALE_SECONDS, so only long transactions make it prepare again.
        is_prepared = False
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
                is_prepared = False
                self._go_on_waiting(found)
            elif time.monotonic() >= self.calm_at:
                if is_prepared or not self._prepare():
                    return
                is_prepared = True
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
        self._watching(lambda: terminate(self.cluster, found))
        self.terminated = True
        console.print(f"  Transactions arrêtées :\n{plain(format_transactions(found))}")

    def _go_on_waiting(self, found: list[Transaction]) -> None:
        """Report new long transactions and pause idle databases; raise at the drain timeout."""
        waited = time.monotonic() - self.started
        if self.expired():
            raise CitadelleError(
                f"Des transactions durent encore après {duration(waited)} d'attente :\n"
                f"{format_transactions(found)}\nLes clients continuent. Relancez après leur fin ; "
                "switchover, up, roll, update et rotate attendent davantage avec --wait SECONDES, "
                "et les arrêtent avec --terminate-after SECONDES."
            )
        if new := [one for one in found if (one.database, one.role) not in self.named]:
            self.named |= {(one.database, one.role) for one in new}
            console.print(f"  Transactions longues attendues :\n{plain(format_transactions(new))}")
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


def end_sessions(
    cluster: Cluster,
    consoles: Mapping[str, Connection],
    paused: Sequence[Database],
    seconds: float,
    failures: int = 0,
) -> bool:
    """End the sessions of these paused session-mode pools, each between two transactions.

    The pools are paused first, so that no session starts. PostgreSQL chooses the moment for active
    sessions (docker/extension/drain.c), and idle ones are terminated from here. If a transaction
    outlasts ``seconds``, return False and leave the idle sessions connected.
    """
    entries = {(one.pooler, one.name) for one in paused}
    pids = [
        int(row["remote_pid"])
        for pooler, console in consoles.items()
        for row in pgbouncer.server_rows(console)
        if (pooler, row["database"]) in entries and row["link"]
    ]
    if not pids:
        return True
    if forced := failures >= FAILURES:
        progress.warn("Mode session : les transactions qui restent inactives sont annulées.")
    grace = SHORT_GRACE_MS if failures else GRACE_MS
    sql = END_SESSIONS.format(
        pids=pids, grace=grace, seconds=seconds, forced=forced, idle=STUCK_SECONDS
    )
    return int(postgres.run_sql(cluster.topology, Patroni(cluster).require_leader(), sql)) == 0

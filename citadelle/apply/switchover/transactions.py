"""Find and end long transactions, which PAUSE would wait for while it holds every other client."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from decimal import Decimal

from citadelle.apply.defaults import WAIT_SECONDS
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import duration
from citadelle.base.progress import console, plain
from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import entry
from citadelle.observe.primary import OVERFLOWED

# A transaction is listed from the first age, and is long from the second, which is PAUSE's timeout.
SEEN_SECONDS, LONG_SECONDS = 0.5, 2.0
ANSWER_SECONDS = 10
SHOWN = 5
# The cluster's own sessions use a Unix socket, so they have no client address.
LONG_TRANSACTIONS = f"""
SELECT coalesce(json_agg(json_build_array(pid, extract(epoch FROM xact_start)::text, datname,
  usename, extract(epoch FROM clock_timestamp() - xact_start), host(client_addr))), '[]')
FROM pg_stat_activity WHERE backend_type = 'client backend' AND client_addr IS NOT NULL
AND xact_start < clock_timestamp() - interval '{SEEN_SECONDS} s';
"""  # noqa: S608  # a constant
# Match the start time too: the session may have moved on to another client's transaction.
TERMINATE = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE (pid, extract(epoch FROM xact_start)) IN ({});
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

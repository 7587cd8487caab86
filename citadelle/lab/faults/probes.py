"""Detect a split brain: five times a second, try to commit a write on every server.

A probe connects from the host as the application's role, to each PostgreSQL by its own address and
through each HAProxy. No attempt may last more than a few seconds, whatever the fault. Only an
acknowledged commit shows that a server accepts writes; answering a query, or writing a row that it
cannot commit, does not.
"""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

import psycopg

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import decimal
from citadelle.clients import connect
from citadelle.clients.ssh import tunnel
from citadelle.lab.load import session
from citadelle.lab.load.session import Connection
from citadelle.model.cluster import Cluster

PERIOD_SECONDS = 0.2
# A commit takes milliseconds; one that waits for a dead standby is not acknowledged.
ANSWER_SECONDS = 1.0
# This is the smallest connect_timeout that libpq accepts (manual, 34.1.2).
CONNECT_SECONDS = 2
# HAProxy routes per connection, so a probe reconnects each second to see the current route.
RENEW_SECONDS = 1.0
# This is longer than a probe needs to finish a connection and a write.
JOIN_SECONDS = 10.0

TABLE = """
CREATE TABLE IF NOT EXISTS citadelle_watch
    (probe text PRIMARY KEY, writes bigint NOT NULL DEFAULT 1)"""
DROP = "DROP TABLE IF EXISTS citadelle_watch"
# Without parameters this is one simple query, whose answer comes after the commit.
# `listen_addresses` holds the pod's own address, which identifies the server behind any proxy.
WRITE = """
INSERT INTO citadelle_watch AS w (probe) VALUES ('{probe}')
ON CONFLICT (probe) DO UPDATE SET writes = w.writes + 1
RETURNING pg_catalog.current_setting('listen_addresses'),
    pg_catalog.left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8)"""

# Only this many violations are kept as examples; all are counted.
EXAMPLES = 20


@dataclass(frozen=True)
class ProbeTarget:
    """The target of a probe, and how long it keeps a connection (seconds; None: for ever)."""

    name: str
    parameters: dict[str, Any]
    renewed: float | None = None


def probe_targets(cluster: Cluster) -> list[ProbeTarget]:
    """Return each PostgreSQL by its own address, and each load balancer's R/W port."""
    common: dict[str, Any] = connect.parameters(cluster, "rw") | {
        "connect_timeout": CONNECT_SECONDS,
        "application_name": "citadelle-chaos",
        "options": f"-c statement_timeout={ANSWER_SECONDS:.0f}s",
    }
    found = []
    for node in cluster.pg:
        address = cluster.topology.inside(node, "pg")
        way = tunnel.libpq(address.machine, address, cluster.settings.pg_port)
        found.append(ProbeTarget(node, {**common, "host": node, **way}))
    for node in cluster.haproxy:
        point = cluster.topology.endpoint("rw", node)
        found.append(
            ProbeTarget(node, {**common, "host": point.host, "port": point.port}, RENEW_SECONDS)
        )
    return found


class Probe:
    """Tries one write per call on one target, over a connection that it keeps."""

    def __init__(self, place: ProbeTarget, names: dict[str, str]) -> None:
        self.place = place
        self._names = names  # node by address
        self._connection: Connection | None = None
        self._opened = 0.0
        self._statement = WRITE.format(probe=place.name).encode()

    def sample(self) -> Sample:
        """Try to write once, and return how the attempt ended."""
        started = time.monotonic()
        try:
            connection = self._current()
        except psycopg.Error:
            return self._ended(started, Answer.UNREACHABLE)
        try:
            row = connection.execute(self._statement).fetchone()
        except psycopg.Error as error:
            return self._failed(started, connection, error)
        return self._acknowledged(started, row)

    def close(self) -> None:
        """Close the connection without waiting for the server."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _current(self) -> Connection:
        renewed = self.place.renewed
        if renewed is not None and time.monotonic() - self._opened > renewed:
            self.close()
        if self._connection is None:
            timed = session.with_timeout(lambda since: time.monotonic() - since > ANSWER_SECONDS)
            self._connection = timed.connect(**self.place.parameters, autocommit=True)
            self._opened = time.monotonic()
        return self._connection

    def _failed(self, started: float, connection: Connection, error: psycopg.Error) -> Sample:
        """Keep the connection if the server refused the write; drop it if it was silent."""
        if error.sqlstate is not None and not connection.closed:
            return self._ended(started, Answer.REFUSED)
        self.close()
        return self._ended(started, Answer.SILENT)

    def _acknowledged(self, started: float, row: tuple[str, str] | None) -> Sample:
        addresses, timeline = row or ("", "0")
        node = next((n for a, n in self._names.items() if a in addresses.split(",")), "?")
        now, outcome = time.monotonic(), Answer.ACKNOWLEDGED
        return Sample(self.place.name, started, now, outcome, node, int(timeline, 16))

    def _ended(self, started: float, outcome: Answer) -> Sample:
        return Sample(self.place.name, started, time.monotonic(), outcome)


@contextmanager
def probing(cluster: Cluster) -> Iterator[SplitBrainDetector]:
    """Probe every target during the block, and yield the detector that receives the samples.

    Raises:
        CitadelleError: when the table cannot be made, or a probe does not end.
    """
    _prepare(cluster)
    names = {str(cluster.topology.address(node, "pg")): node for node in cluster.pg}
    targets = probe_targets(cluster)
    detector = SplitBrainDetector(target.name for target in targets)
    stop = threading.Event()
    died: list[BaseException] = []

    def probe(target: ProbeTarget) -> None:
        try:
            repeat(Probe(target, names), detector.add, stop)
        except BaseException as error:
            died.append(error)
            raise

    threads = [threading.Thread(target=probe, args=(target,), daemon=True) for target in targets]
    for thread in threads:
        thread.start()
    try:
        yield detector
    finally:
        stop.set()
        for thread in threads:
            thread.join(JOIN_SECONDS)
    if any(thread.is_alive() for thread in threads):
        raise CitadelleError("Un veilleur ne s'arrête pas : son constat n'est pas complet.")
    if died:
        raise CitadelleError(f"Un veilleur est mort ({died[0]!r}) : son constat n'est pas complet.")


def repeat(probe: Probe, report: Callable[[Sample], None], stop: threading.Event) -> None:
    """Sample at a fixed rate; after a sample that took longer, take the next one at once."""
    try:
        while not stop.is_set():
            start = time.monotonic()
            report(probe.sample())
            stop.wait(max(0.0, start + PERIOD_SECONDS - time.monotonic()))
    finally:
        probe.close()


def _prepare(cluster: Cluster) -> None:
    _by_application(cluster, TABLE)


def clear(cluster: Cluster) -> None:
    """Drop the probes' table; raise CitadelleError when the cluster accepts no write."""
    _by_application(cluster, DROP)


def _by_application(cluster: Cluster, statement: str) -> None:
    try:
        with connect.connection(cluster, "rw") as connection:
            connection.execute(statement.encode())
    except psycopg.Error as error:
        reason = " ".join(str(error).split())
        raise CitadelleError(f"Table du veilleur : {reason}\nVoir « invoke status ».") from None


class Answer(StrEnum):
    """How one attempt to write ended."""

    ACKNOWLEDGED = "acquittée"
    REFUSED = "refusée"
    SILENT = "sans réponse"
    UNREACHABLE = "injoignable"


@dataclass(frozen=True)
class Sample:
    """One write attempt by one probe; its times are in seconds of a monotonic clock.

    ``node`` and ``timeline`` come from the server, and are only known when it acknowledged.
    """

    probe: str
    started: float
    ended: float
    outcome: Answer
    node: str = ""
    timeline: int = 0


@dataclass(frozen=True)
class Violation:
    """Node ``late`` acknowledged a write after node ``early`` had superseded it."""

    early: str
    early_timeline: int
    late: str
    late_timeline: int
    seconds: float

    def __str__(self) -> str:
        return (
            f"{self.late} (timeline {self.late_timeline}) a acquitté une écriture commencée "
            f"{decimal(self.seconds, 3)} s après un acquittement de {self.early} "
            f"(timeline {self.early_timeline})"
        )


class SplitBrainDetector:
    """Detects two primaries from samples that several threads add in any order.

    A promotion starts a timeline above all others. So once a server has acknowledged a write on
    some timeline, no other server may acknowledge, on that timeline or an older one, a write that
    began later. Overlapping writes prove nothing, since either may have come first. A former
    primary that is promoted again has a newer timeline, which is no violation. Memory grows with
    the number of promotions, not with time.
    """

    def __init__(self, probes: Iterable[str] = ()) -> None:
        self.probes = frozenset(probes)
        self.counts: Counter[tuple[str, Answer]] = Counter()
        self.violation_count = 0
        self.violations: list[Violation] = []
        self._first_end: dict[tuple[str, int], float] = {}
        self._last_start: dict[tuple[str, int], float] = {}
        self._lock = threading.Lock()

    def add(self, sample: Sample) -> None:
        """Take one sample into account."""
        with self._lock:
            self.counts[sample.probe, sample.outcome] += 1
            if sample.outcome is Answer.ACKNOWLEDGED:
                self._acknowledged(sample)

    @property
    def acknowledged(self) -> int:
        """How many writes were acknowledged, by whatever server."""
        return sum(n for (_, outcome), n in self.counts.items() if outcome is Answer.ACKNOWLEDGED)

    @property
    def promoted(self) -> bool:
        """Whether writes were acknowledged by two servers, or on two timelines."""
        return len(self._first_end) > 1

    @property
    def blind(self) -> list[str]:
        """The probes whose writes no server has acknowledged or refused yet."""
        return self.blind_since(Counter())

    def blind_since(self, earlier: Counter[tuple[str, Answer]]) -> list[str]:
        """Return the probes without an acknowledged or refused write since an earlier `tally`."""
        answered = (Answer.ACKNOWLEDGED, Answer.REFUSED)
        recent = self.tally() - earlier
        return sorted(self.probes - {probe for probe, what in recent if what in answered})

    def tally(self) -> Counter[tuple[str, Answer]]:
        """Return how often each probe had each answer so far."""
        with self._lock:
            return self.counts.copy()

    @property
    def samples(self) -> int:
        """How many attempts there were."""
        return sum(self.counts.values())

    def _acknowledged(self, sample: Sample) -> None:
        own = (sample.node, sample.timeline)
        for (node, timeline), end in self._first_end.items():
            if node != sample.node and timeline >= sample.timeline and end < sample.started:
                self._violated(Violation(node, timeline, *own, sample.started - end))
        for (node, timeline), start in self._last_start.items():
            if node != sample.node and timeline <= sample.timeline and sample.ended < start:
                self._violated(Violation(*own, node, timeline, start - sample.ended))
        self._first_end[own] = min(self._first_end.get(own, sample.ended), sample.ended)
        self._last_start[own] = max(self._last_start.get(own, sample.started), sample.started)

    def _violated(self, violation: Violation) -> None:
        self.violation_count += 1
        if len(self.violations) < EXAMPLES:
            self.violations.append(violation)

"""Detect a split brain: five times a second, try to commit a write on every server.

A probe connects from the host as the application's role, to each PostgreSQL by its own address and
through each HAProxy. No attempt may last more than a few seconds, whatever the fault. Only an
acknowledged commit shows that a server accepts writes; answering a query, or writing a row that it
cannot commit, does not.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import psycopg

from citadelle.base.errors import CitadelleError
from citadelle.clients import connect, tunnel
from citadelle.lab.faults.judge import Answer, Sample, SplitBrainDetector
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
    found = probe_targets(cluster)
    judge, stop = SplitBrainDetector(place.name for place in found), threading.Event()
    died: list[BaseException] = []

    def probe(place: ProbeTarget) -> None:
        try:
            repeat(Probe(place, names), judge.add, stop)
        except BaseException as error:
            died.append(error)
            raise

    threads = [threading.Thread(target=probe, args=(place,), daemon=True) for place in found]
    for thread in threads:
        thread.start()
    try:
        yield judge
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

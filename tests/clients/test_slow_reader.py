"""Test that a client may stop reading for a while, as `pg_dump` does on a slow disk."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

from citadelle.clients import connect
from citadelle.model.cluster import Cluster

SERVICES = ("rw", "ro", "pooled", "pooled_ro")
# Longer than any component waits for an acknowledgement (tcp_retries2: 13 s).
STOPPED_SECONDS = 20
# More than lies between PostgreSQL and its client: it must wait.
BYTES = 150_000_000
LONG = "COPY (SELECT repeat('x', 100000) FROM generate_series(1, 1500)) TO STDOUT"


def _read(cluster: Cluster, service: str) -> int:
    """Read some, stop, read on; return the length of it all."""
    with connect.connection(cluster, service) as session, session.cursor().copy(LONG) as rows:
        read = len(next(iter(rows)))
        time.sleep(STOPPED_SECONDS)  # what this is about: a client that is there and does not read
        return read + sum(map(len, rows))


def test_slow_reader_is_not_cut(cluster: Cluster) -> None:
    """By every entrance, at the same time."""
    with ThreadPoolExecutor(len(SERVICES)) as pool:
        found = dict(zip(SERVICES, pool.map(lambda s: _read(cluster, s), SERVICES), strict=True))

    assert [service for service, size in found.items() if size < BYTES] == []

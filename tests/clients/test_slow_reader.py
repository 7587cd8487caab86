"""Test that a client may stop reading for a while, as `pg_dump` does on a slow disk."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from citadelle.clients import connect
from citadelle.model.cluster import Cluster

SERVICES = ("rw", "ro", "pooled", "pooled_ro")
# This is longer than any component waits for a TCP acknowledgement (tcp_retries2: 25 s).
STOPPED_SECONDS = 30
# This exceeds the buffers between PostgreSQL and its client, so the server has to wait.
BYTES = 150_000_000
LONG = "COPY (SELECT repeat('x', 100000) FROM generate_series(1, 1500)) TO STDOUT"


def _read(cluster: Cluster, service: str) -> int:
    """Read one row, pause, read the rest, and return the number of bytes."""
    with connect.connection(cluster, service) as session, session.cursor().copy(LONG) as rows:
        read = len(next(iter(rows)))
        time.sleep(STOPPED_SECONDS)  # the pause is the subject of the test
        return read + sum(map(len, rows))


@pytest.mark.disposable(reason="A site's statement_timeout would end the query.")
def test_slow_reader_is_not_disconnected_at_any_endpoint(cluster: Cluster) -> None:
    with ThreadPoolExecutor(len(SERVICES)) as pool:
        found = dict(zip(SERVICES, pool.map(lambda s: _read(cluster, s), SERVICES), strict=True))

    assert [service for service, size in found.items() if size < BYTES] == []

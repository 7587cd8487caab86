"""Test that no timeout ends a silent session before HAPROXY_IDLE_MINUTES.

On the cluster's copy that is two minutes, which is longer than any component waits for a dead peer
or an unauthenticated client.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor

import psycopg
import pytest

from citadelle.clients import connect
from citadelle.model.cluster import Cluster

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

SERVICES = ("rw", "ro", "pooled", "pooled_ro")
BOUND = 120
# The durations of two silent queries, one below the limit and one above.
SHORT, LONG = BOUND - 10, BOUND + 10


@pytest.fixture(scope="module")
def ended(copy: Cluster) -> Iterator[dict[tuple[str, int], Future[float]]]:
    """A future for the duration of each silent query. All the queries run at the same time."""
    asked = [(service, seconds) for service in SERVICES for seconds in (SHORT, LONG)]
    with ThreadPoolExecutor(len(asked)) as pool:
        yield {key: pool.submit(_silent, copy, *key) for key in asked}


def _silent(cluster: Cluster, service: str, seconds: int) -> float:
    """Sleep on the server; return ``seconds``, or the time after which the connection failed."""
    start = time.monotonic()
    with connect.connection(cluster, service) as connection:
        try:
            connection.execute("SELECT pg_sleep(%s)", [seconds])
        except psycopg.OperationalError:
            return time.monotonic() - start
    return float(seconds)


@pytest.mark.parametrize("service", SERVICES)
def test_silent_query_is_answered(
    ended: dict[tuple[str, int], Future[float]], service: str
) -> None:
    """No other timeout may end the session first."""
    assert ended[service, SHORT].result() == SHORT


@pytest.mark.parametrize("service", SERVICES)
def test_silent_session_ends_at_the_limit_of_env(
    ended: dict[tuple[str, int], Future[float]], service: str
) -> None:
    assert BOUND <= ended[service, LONG].result() < LONG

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
# How long a query says nothing: less than the bound, and more.
SHORT, LONG = BOUND - 10, BOUND + 10


@pytest.fixture(scope="module")
def ended(copy: Cluster) -> Iterator[dict[tuple[str, int], Future[float]]]:
    """How long each silent query took, or how it failed: all wait at the same time."""
    asked = [(service, seconds) for service in SERVICES for seconds in (SHORT, LONG)]
    with ThreadPoolExecutor(len(asked)) as pool:
        yield {key: pool.submit(_silent, copy, *key) for key in asked}


def _silent(cluster: Cluster, service: str, seconds: int) -> float:
    """Ask for an answer that takes its time."""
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
    """No other bound is shorter."""
    assert ended[service, SHORT].result() == SHORT


@pytest.mark.parametrize("service", SERVICES)
def test_bound_is_the_one_of_env(ended: dict[tuple[str, int], Future[float]], service: str) -> None:
    """And it is the one that decides, after two minutes."""
    assert BOUND <= ended[service, LONG].result() < LONG

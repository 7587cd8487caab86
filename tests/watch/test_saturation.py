"""Test that the measures behind ProxySature and PoolerSature follow a real load."""

from concurrent.futures import ThreadPoolExecutor
from threading import Event

import psycopg
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import connect

pytestmark = [
    pytest.mark.lengthy,
    pytest.mark.disposable(reason="They load the proxies, which must be idle at first."),
]

BUSY = {
    "pooled": ["max(pgbouncer_config_max_user_connections) - 1e6"],
    "rw": [
        f'100 - min(haproxy_process_idle_time_percent{{job="{job}"}})'
        for job in ("haproxy", "passerelle")
    ],
}
# Relaying these rows is more work than making them.
ROWS = "SELECT repeat('x', 100000) FROM generate_series(1, 100)"
SECONDS = 120


@pytest.mark.parametrize("service", BUSY)
def test_measure_rises_with_the_load(cluster, prometheus, service):
    """Two shared cores cannot give one process 90 %: tests/watch/test_rules.py has that case."""
    least, done = 10 / (cluster.settings.proxy_threads if service == "rw" else 1), Event()

    def load():
        with psycopg.connect(**connect.parameters(cluster, service), autocommit=True) as client:
            while not done.is_set():
                client.execute(ROWS)

    def await_measures(comparison):
        for measure in BUSY[service]:
            query = f"({measure}) {comparison} {least}"
            wait_until(
                lambda q=query: None if prometheus.query(q) else "pas encore", query, SECONDS
            )

    await_measures("<")
    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(load) for _ in range(2)]
        try:
            await_measures(">")
        finally:
            done.set()
    for client in clients:
        client.result()

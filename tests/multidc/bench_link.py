"""Measure how much WAL a link carries, and how many bytes cross it for each byte of WAL.

Run: pytest -s -m "" tests/multidc/bench_link.py
"""

import time

import pytest

from citadelle.backup import backups
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, postgres
from citadelle.lab.wan import emulation
from citadelle.lab.wan.link import Link
from tests.multidc._sites import Sites

POSITION = "SELECT pg_current_wal_flush_lsn() - '0/0'"
# Hexadecimal digits compress to about a half in the archive.
LOAD = """
CREATE TABLE public.citadelle_bulk AS
SELECT (SELECT string_agg(md5(n || '-' || part), '') FROM generate_series(1, 30) part)
FROM generate_series(1, {rows}) n;
DROP TABLE public.citadelle_bulk;"""


def received(cluster, node):
    script = "cat /sys/class/net/eth*/statistics/rx_bytes"
    counters = engine.execute(cluster.topology.container(node), "sh", "-c", script)
    return sum(map(int, counters.split()))


@pytest.mark.parametrize("megabits", [20, 100])
def test_link(arena, megabits):
    sites = Sites(arena)
    primary, [repository] = sites.field.primary, arena.topology.backup

    def number(sql):
        return int(postgres.run_sql(arena.topology, primary, sql))

    flushed = "SELECT flush_lsn - '0/0' FROM pg_stat_replication WHERE application_name = "
    backups.flush(arena)
    emulation.slow(arena, Link(latency_ms=10, rate_bits=megabits * 1e6))
    try:
        before = {node: received(arena, node) for node in (sites.remote, repository)}
        first, start = number(POSITION), time.monotonic()
        postgres.run_sql(arena.topology, primary, LOAD.format(rows=2500 * megabits))
        last = number(POSITION)
        wait_until(
            lambda: None if number(f"{flushed}'{sites.remote}'") >= last else "en retard",
            sites.remote,
            300,
        )
        seconds, wal = time.monotonic() - start, last - first
        streamed = received(arena, sites.remote) - before[sites.remote]
        backups.flush(arena)
        archived = received(arena, repository) - before[repository]
    finally:
        emulation.off(arena)
    print(
        f"\n{megabits} Mbit/s: {wal / seconds / 1e6:.2f} MB of WAL a second; per byte of WAL, "
        f"{streamed / wal:.2f} to the standby and {archived / wal:.2f} to the repository"
    )

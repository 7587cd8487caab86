"""Benchmark how many days of history the monitoring keeps with 50 and 400 databases.

It prints figures and asserts none: pytest -s tests/databases/bench_history.py

The growth of Prometheus's WAL is measured. A block takes two hours to fill, so its size is
extrapolated: a sample of the real series is repeated over two hours, and promtool compresses it.
As in bench_switchover.py, the databases beyond the first few are served without `up`.
"""

import itertools
import os
import re
import time
from contextlib import suppress

import httpx
import psycopg

from citadelle.base.workspace import ROOT
from citadelle.clients import engine
from citadelle.clients.prometheus import Prometheus
from citadelle.deploy import images
from citadelle.model.catalog import catalog_file
from tests.confined import Confined
from tests.databases.bench_switchover import serve

SIZES = (50, 400)
MEASURED_SECONDS = 150
CREATED_AT_ONCE = 25
# One series in this many is compressed.
SAMPLING = 40
BLOCK_SECONDS = 7200
# The WAL holds up to three hours, and counts towards the limit.
WAL_MINUTES = 180
(LIMIT_GB,) = re.findall(r"retention.size=(\d+)GB", (ROOT / "docker/Dockerfile").read_text())


def _declaration(names):
    return "databases:\n" + "".join(f"  {name}: {{owner: tous}}\n" for name in names)


def _use(site, names):
    """Run a transaction in each database through each pooler, which then has its pool."""
    for number, name in enumerate(names):
        for pooler in site.cluster.pgbouncer:
            point = site.cluster.topology.endpoint("pooled", pooler)
            place = site.parameters(name, "tous", "pooled") | {
                "host": point.host,
                "port": point.port,
            }
            with suppress(psycopg.OperationalError), psycopg.connect(**place) as link:
                link.execute("SELECT 1")
        if number % 10 == 0:  # PostgreSQL has the connections of a few databases only
            site.sql(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'tous'"
            )
        yield


def _wal_bytes(cluster):
    sizes = ("find", "/var/lib/citadelle/wal", "-type", "f", "-printf", "%s\\n")
    return sum(map(int, engine.execute(cluster.topology.container("watch1"), *sizes).split()))


def _repeated(row):
    """Yield a series over two hours: a counter goes on growing, and a gauge repeats its values."""
    labels, samples = dict(row["metric"]), [(t, float(value)) for t, value in row["values"]]
    name = labels.pop("__name__")
    inside = ",".join(f'{key}="{value}"' for key, value in labels.items() if '"' not in value)
    steps = [(b[0] - a[0], b[1] - a[1]) for a, b in itertools.pairwise(samples)]
    if not steps:
        return
    if any(growth < 0 for _, growth in steps):
        steps += [(delay, -growth) for delay, growth in reversed(steps)]
    moment, value = 0.0, samples[0][1]
    for delay, growth in itertools.cycle(steps):
        yield f"{name}{{{inside}}} {value} {moment:.3f}\n"
        moment, value = moment + delay, value + growth
        if moment >= BLOCK_SECONDS:
            return


def _block_bytes(cluster, folder):
    prometheus, rows = Prometheus(cluster), []
    for job in {row["job"] for row in prometheus.query("up")}:
        query = httpx.QueryParams(query=f'{{job="{job}"}}[{MEASURED_SECONDS}s]')
        rows += prometheus.ask(f"/api/v1/query?{query}").json()["data"]["result"]
    with (folder / "series").open("w") as file:
        for row in rows[::SAMPLING]:
            file.writelines(_repeated(row))
        file.write("# EOF\n")
    image = images.name(cluster.topology, "watch")
    tool = Confined(image, user=os.getuid(), options=[f"--volume={folder}:/bench", "--tmpfs=/tmp"])
    words = ("tsdb", "create-blocks-from", "openmetrics", "/bench/series", "/bench/blocks")
    tool.run("promtool", *words, seconds=600)
    files = (path for path in (folder / "blocks").rglob("*") if path.is_file())
    return len(rows), SAMPLING * sum(path.stat().st_size for path in files)


def test_bench(site, tmp_path_factory):
    names = [f"base_{number:03}" for number in range(max(SIZES) - 1)]
    site.apply(_declaration(names[:1]))
    created = 1
    try:
        for size in SIZES:
            used = names[: size - 1]
            for start in range(created, len(used), CREATED_AT_ONCE):
                batch = used[start : start + CREATED_AT_ONCE]
                site.sql("".join(f"CREATE DATABASE {name} OWNER tous;" for name in batch))
            created = len(used)
            declared = catalog_file.parse(_declaration(used))
            serve(site.cluster.with_settings(declared=declared, pg_max_connections=5 * size))
            for _ in _use(site, used):
                pass
            before, started = _wal_bytes(site.cluster), time.monotonic()
            for _ in _use(site, itertools.cycle(used)):
                if time.monotonic() > started + MEASURED_SECONDS:
                    break
            wal = (_wal_bytes(site.cluster) - before) / MEASURED_SECONDS * 60
            series, block = _block_bytes(site.cluster, tmp_path_factory.mktemp("block"))
            per_day = block * 86400 / BLOCK_SECONDS
            days = (int(LIMIT_GB) * 2**30 - wal * WAL_MINUTES) / per_day
            print(
                f"{size} bases : {series} séries, WAL {wal / 1e6:.2f} Mo/min, "
                f"blocs {per_day / 1e6:.0f} Mo/jour, {days:.1f} jours dans {LIMIT_GB} Go",
                flush=True,
            )
    finally:
        serve(site.cluster)

"""Benchmark the write gap of a switchover with 1, 50 and 500 databases.

It prints ratios and asserts no timing: pytest -s tests/databases/bench_switchover.py

`up` creates the first BENCH_CREATED databases (50). The others only get their entries in the
poolers, since creating them takes ten minutes: what they would cost PostgreSQL is not measured.
Beyond 66, BENCH_CREATED needs a cluster with the PG_MAX_CONNECTIONS that `plan` asks for.
"""

import os
import statistics
import subprocess
import sys
import time

from citadelle.apply.components import readiness
from citadelle.clients import pgbouncer
from citadelle.deploy import delivery, images
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.run import running
from citadelle.model.catalog import catalog_file
from citadelle.model.network import pools
from tests import operator

SIZES, TARGET = (1, 50, 500), 1.5
CREATED = int(os.environ.get("BENCH_CREATED", "50"))
ROUNDS = int(os.environ.get("BENCH_ROUNDS", "3"))
# This runs in its own process, so that the load's threads do not slow it down.
SWITCHOVER = """
import sys
from citadelle.apply.switchover import switchover
from citadelle.base.progress import Steps
from citadelle.base.workspace import home
from citadelle.model.cluster import Cluster
outcome = switchover.run(Cluster.load(home()), Steps())
switchover.show(outcome)
sys.exit(outcome.problem)
"""


def declaration(count):
    """Return a databases.yml that gives ``count`` databases, APP_DATABASE included."""
    return "databases:\n" + "".join(f"  Base-{n:03}: {{owner: tous}}\n" for n in range(count - 1))


def serve(cluster):
    """Give the poolers the files rendered for this cluster, and check that they took them."""
    topology = cluster.topology
    poolers = [one for one in topology.consumers if one.name in cluster.pgbouncer]
    delivery.deliver(cluster, images.name(topology, "pod"), poolers)
    with pgbouncer.consoles(cluster) as consoles:
        for console in consoles.values():
            pgbouncer.reload(console)
            assert {*pgbouncer.served_databases(console)} == {
                one.name for one in pools.entries(topology)
            }


def gap(cluster):
    """Return the longest write gap of a switchover, which must cause no error or loss."""
    readiness.wait_settled(cluster)
    # There are two writers, because each pool is guaranteed two connections.
    with running(cluster, LoadPlan(threads=2, pause_seconds=0.01)) as load:
        time.sleep(1)
        argv = [sys.executable, "-c", SWITCHOVER]
        subprocess.run(argv, env=operator.environment(cluster.home), check=True)
    result = load.result
    assert (result.errors, result.verdict.lost, result.verdict.phantom) == ((), 0, 0)
    return result.longest_gap_seconds


def test_bench(site):
    """One database is in use, through the poolers."""
    medians, lines = {}, []
    try:
        for size in SIZES:
            if (created := min(size, CREATED)) > len(site.cluster.settings.databases):
                site.apply(declaration(created))
            if size > created:
                declared = catalog_file.parse(declaration(size))
                serve(site.cluster.with_settings(declared=declared, pg_max_connections=5 * size))
            gaps = sorted(gap(site.cluster) for _ in range(ROUNDS))
            medians[size] = statistics.median(gaps)
            lines.append(
                f"{size} bases, dont {created} créées : {medians[size]:.2f} s sans écriture "
                f"({gaps[0]:.2f} à {gaps[-1]:.2f}) ; rapport : {medians[size] / medians[1]:.2f}, "
                f"objectif : {TARGET} au plus"
            )
            print(*lines, sep="\n", flush=True)
    finally:
        serve(site.cluster)

"""Run each benchmark for a second, to test that its output is parsed and nothing is left behind."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from citadelle.clients import connect, engine
from citadelle.lab.bench import benchmark, workloads
from citadelle.lab.bench.result import Measure
from citadelle.lab.bench.workloads import BenchPlan
from citadelle.model.cluster import Cluster

# These tests run pgbench for minutes, so they run only on demand (`nox -s e2e -- -m slow`).
pytestmark = [pytest.mark.slow, pytest.mark.disposable(reason="They saturate the cluster.")]

CLIENTS = 4
# The components that a short query goes through on each path. Idle ones also use a little CPU.
ON_THE_WAY = {
    "direct (TLS)": (),
    "HAProxy simple": ("HAProxy simple",),
    "5000": ("répartiteurs", "passerelle"),
    "PgBouncer": ("PgBouncer", "répartiteurs"),
}


@dataclass(frozen=True)
class Run:
    """A benchmark's plan and its measurements."""

    plan: BenchPlan
    measures: list[Measure]


@pytest.fixture(scope="module")
def usual(cluster: Cluster) -> Run:
    """One round of one second on the four paths."""
    return Run(*benchmark.usual(cluster, CLIENTS, 1, 1))


def test_every_measure_has_a_rate(usual: Run) -> None:
    """The peers' layout has no standby, so writes are not measured on it."""
    wanted = {(w.name, p.name) for w in usual.plan.workloads for p in usual.plan.paths}
    wanted.remove(("écritures", "autobase, Pigsty"))

    assert {(m.workload, m.path) for m in usual.measures} == wanted
    assert len(usual.measures) == len(wanted)
    assert all(m.rate > 0 for m in usual.measures)


@pytest.mark.parametrize("path", ON_THE_WAY)
def test_processor_time_is_where_the_path_goes(usual: Run, path: str) -> None:
    """A component on the path uses at least twice the CPU that it uses when it is bypassed."""
    short = {m.path: m.cpu for m in usual.measures if m.workload == workloads.SHORT.name}

    assert short[path]["primaire"] > 1
    assert short[path]["client"] > 1
    idle = short["direct (TLS)"]
    assert [part for part in ON_THE_WAY[path] if short[path][part] < 2 * idle[part]] == []


def test_no_container_or_table_is_left(usual: Run, cluster: Cluster) -> None:
    assert usual.measures
    names = engine.cli.docker("ps", "--all", "--format", "{{.Names}}").split()
    assert [name for name in names if name.startswith(cluster.topology.container("bench"))] == []
    with connect.connection(cluster, "rw") as session:
        found = session.execute("SELECT count(*) FROM pg_tables WHERE tablename ~ '^pgbench'")
        assert found.fetchone() == (0,)


def test_poolers_accept_2000_clients_with_the_default_limits(cluster: Cluster) -> None:
    asked, measures = benchmark.many(cluster, 1, 1)

    assert len(measures) == len(asked.workloads) * len(asked.paths)
    assert all(m.rate > 0 for m in measures)

"""Run the rounds of a benchmark; each round takes every path in turn, so a drift favours none."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients.patroni import Patroni
from citadelle.deploy import compose
from citadelle.lab.bench import cpu, measure, workloads
from citadelle.lab.bench.result import Measure
from citadelle.lab.bench.workloads import BenchPlan, Path, Workload
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology


def usual(
    cluster: Cluster, clients: int, seconds: int, rounds: int
) -> tuple[BenchPlan, list[Measure]]:
    """Measure every workload on each path to the primary.

    Raises:
        CitadelleError: when a number makes no sense, there is no primary, or a tool fails.
    """
    leader = _ready(cluster, clients, seconds, rounds)
    cluster = compose.with_tools_beside(cluster, leader)
    with measure.bare_haproxy(cluster, leader) as plain:
        asked = workloads.usual(cluster.topology, leader, plain, (clients, seconds, rounds))
        parts = cpu.components(cluster.topology, leader) | {cpu.PLAIN: ("bench-haproxy",)}
        return asked, _run(cluster, asked, parts)


def many(cluster: Cluster, seconds: int, rounds: int) -> tuple[BenchPlan, list[Measure]]:
    """Measure many clients of the poolers against a few direct connections; see ``usual``."""
    leader = _ready(cluster, workloads.FEW, seconds, rounds)
    cluster = compose.with_tools_beside(cluster, leader)
    crowd = workloads.many(cluster.topology, leader, (seconds, rounds))
    return crowd, _run(cluster, crowd, cpu.components(cluster.topology, leader))


def _ready(cluster: Cluster, *numbers: int) -> str:
    """Check the options and the pooling mode, and return the primary."""
    if min(numbers) < 1:
        raise CitadelleError("--clients, --seconds et --rounds : au moins 1.")
    if cluster.settings.pooling == "strict":
        raise CitadelleError(
            "POOLING=strict ferme le chemin direct à l'application : il n'y a rien à comparer. "
            "Mesurez avec POOLING=souple."
        )
    return Patroni(cluster).require_leader()


def _run(cluster: Cluster, asked: BenchPlan, parts: dict[str, tuple[str, ...]]) -> list[Measure]:
    steps = Steps()
    with measure.client_container(cluster) as client:
        reference = asked.paths[0].target
        with measure.tables(client, reference):
            meter = cpu.Meter(cluster.topology, parts)
            return list(_measures(cluster.topology, client, asked, meter, steps))


def _measures(
    topology: Topology, client: measure.Client, asked: BenchPlan, meter: cpu.Meter, steps: Steps
) -> Iterator[Measure]:
    for workload in asked.workloads:
        for number in range(1, asked.rounds + 1):
            with steps.step(f"{workload.name}, tour {number}/{asked.rounds}"):
                for path in asked.paths:
                    bound = topology.settings.connections_per_second
                    yield _measure(client, (workload, path, number), (asked.seconds, bound), meter)


def _measure(
    client: measure.Client,
    what: tuple[Workload, Path, int],
    bounds: tuple[int, int],
    meter: cpu.Meter,
) -> Measure:
    workload, path, number = what
    before = meter.read()
    done = measure.run(client, workload, path, *bounds)
    used = {part: (after - before[part]) / done.amount for part, after in meter.read().items()}
    return Measure(workload.name, path.name, number, done.rate, done.latency_ms, used)

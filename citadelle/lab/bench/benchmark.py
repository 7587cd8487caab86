"""Run the rounds of a benchmark.

A round is cut into slices, and each slice takes every path in turn. A machine whose speed changes
from one minute to the next therefore favours none.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from statistics import fmean

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients.patroni import Patroni
from citadelle.deploy import compose
from citadelle.lab.bench import cpu, measure, peers, workloads
from citadelle.lab.bench.measure import Measurement
from citadelle.lab.bench.result import Measure
from citadelle.lab.bench.workloads import BenchPlan, Path, Workload
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology

# What a path did during one slice, and the CPU time that each component used meanwhile (µs).
_Slice = tuple[Measurement, dict[str, float]]


def usual(
    cluster: Cluster, clients: int, seconds: int, rounds: int, words: str = ""
) -> tuple[BenchPlan, list[Measure]]:
    """Measure the workloads that ``words`` names, or all, on each path to the primary.

    Raises:
        CitadelleError: when an option makes no sense, there is no primary, or a tool fails.
    """
    chosen = workloads.chosen(words)
    leader = _ready(cluster, clients, seconds, rounds)
    cluster = compose.with_tools_beside(cluster, leader)
    with (
        measure.client_container(cluster) as client,
        peers.started(cluster, client) as reference,
        measure.bare_haproxy(cluster, leader, reference.address) as plain,
    ):
        load = (clients, seconds, rounds)
        asked = workloads.usual(cluster.topology, leader, plain, reference.target, load)
        parts = cpu.components(cluster.topology, leader) | {cpu.PLAIN: ("bench-haproxy",)}
        parts["PgBouncer"] += (peers.POOLER,)
        parts["primaire"] += (peers.SERVER,)
        measure.fill(client, f"{reference.target} hostaddr={plain}")
        asked = replace(asked, workloads=chosen)
        return asked, _run(cluster, client, asked, parts)


def many(
    cluster: Cluster, seconds: int, rounds: int, words: str = ""
) -> tuple[BenchPlan, list[Measure]]:
    """Measure many clients of the poolers against a few direct connections; see ``usual``."""
    chosen = workloads.chosen(words) if words.strip() else ()
    if not {*chosen} <= {workloads.SHORT, workloads.WRITES}:
        raise CitadelleError("Avec --many, --workloads n'accepte que lectures et écritures.")
    leader = _ready(cluster, workloads.FEW, seconds, rounds)
    cluster = compose.with_tools_beside(cluster, leader)
    crowd = workloads.many(cluster.topology, leader, (seconds, rounds))
    crowd = replace(crowd, workloads=chosen or crowd.workloads)
    with measure.client_container(cluster) as client:
        return crowd, _run(cluster, client, crowd, cpu.components(cluster.topology, leader))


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


def _run(
    cluster: Cluster, client: measure.Client, asked: BenchPlan, parts: dict[str, tuple[str, ...]]
) -> list[Measure]:
    with measure.tables(client, asked.paths[0].target):
        meter = cpu.Meter(cluster.topology, parts)
        return list(_measures(cluster.topology, client, asked, meter, Steps()))


def _measures(
    topology: Topology, client: measure.Client, asked: BenchPlan, meter: cpu.Meter, steps: Steps
) -> Iterator[Measure]:
    bound = topology.settings.connections_per_second
    for workload in asked.workloads:
        # The peers' layout has no synchronous standby and no disk: its commits are free.
        left_out = workloads.PEERS if workload is workloads.WRITES else None
        paths = [path for path in asked.paths if path.name != left_out]
        for number in range(1, asked.rounds + 1):
            with steps.step(f"{workload.name}, tour {number}/{asked.rounds}"):
                runs = {path: measure.prepare(client, workload, path, bound) for path in paths}
                slices: dict[Path, list[_Slice]] = {path: [] for path in paths}
                for path in alternated(paths, asked.slices):
                    before = meter.read()
                    done = runs[path]()
                    used = {part: after - before[part] for part, after in meter.read().items()}
                    slices[path].append((done, used))
                yield from (_added_up(workload, path, number, slices[path]) for path in paths)


def alternated(paths: Sequence[Path], slices: int) -> Iterator[Path]:
    """Yield the paths of each slice; every other slice is reversed, to cancel a steady drift."""
    for number in range(slices):
        yield from reversed(paths) if number % 2 else paths


def _added_up(workload: Workload, path: Path, number: int, slices: Sequence[_Slice]) -> Measure:
    """Return the measure of one path over a round."""
    rates = tuple(done.rate for done, _ in slices)
    rate = fmean(rates)
    amount = sum(done.amount for done, _ in slices)
    latency_ms = None if workload is workloads.COPY else 1000 * path.clients / rate
    cpu_time = {part: sum(used[part] for _, used in slices) / amount for part in slices[0][1]}
    return Measure(workload.name, path.name, number, rate, latency_ms, cpu_time, rates)

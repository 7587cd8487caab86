"""Reduce the measures of a benchmark to medians, ratios and confidence intervals."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import combinations_with_replacement
from math import sqrt
from statistics import NormalDist, median

from citadelle.lab.bench.workloads import BALANCED, POOLED

CONFIDENCE = 0.95


@dataclass(frozen=True)
class Measure:
    """One workload on one path, over one round.

    ``rate`` is in the workload's unit; ``latency_ms`` is None where there is none (a copy);
    ``cpu`` is processor time by component (µs) per transaction, connection or MB. ``slices`` has
    the rate of each slice, and is empty for a measure that is not cut into slices.
    """

    workload: str
    path: str
    round: int
    rate: float
    latency_ms: float | None
    cpu: dict[str, float]
    slices: tuple[float, ...] = ()


@dataclass(frozen=True)
class Row:
    """The medians of one workload on one path.

    ``ratio`` is to the reference, slice by slice, and ``interval`` is its confidence interval.
    ``lowest`` and ``highest`` are the extreme ratios of whole rounds.
    """

    workload: str
    unit: str
    path: str
    rate: float
    latency_ms: float | None
    ratio: float
    lowest: float
    highest: float
    cpu: dict[str, float]
    interval: tuple[float, float] | None

    @property
    def total(self) -> float:
        """The processor time of all components together (µs)."""
        return sum(self.cpu.values())


def rows(measures: Sequence[Measure], units: dict[str, str]) -> list[Row]:
    """Return the medians, in the order in which the measures came.

    The first path of a workload is its reference. A ratio compares two measures of one slice,
    seconds apart: the machine's drift over the run does not enter it.
    """
    keys = list(dict.fromkeys((m.workload, m.path) for m in measures))
    return [_row(measures, workload, units[workload], path) for workload, path in keys]


def pooler(
    measures: Sequence[Measure],
    units: dict[str, str],
    entry: str = POOLED,
    reference: str = BALANCED,
) -> list[Row]:
    """Return an entry's rows relative to another path, for the workloads that both have."""
    shared = {m.workload for m in measures if m.path == reference}
    both = [m for p in (reference, entry) for m in measures if m.path == p and m.workload in shared]
    return [row for row in rows(both, units) if row.path == entry]


def _row(measures: Sequence[Measure], workload: str, unit: str, path: str) -> Row:
    of_workload = [m for m in measures if m.workload == workload]
    reference = {m.round: m for m in of_workload if m.path == of_workload[0].path}
    mine = [m for m in of_workload if m.path == path]
    round_ratios = [m.rate / reference[m.round].rate for m in mine]
    pairs = (zip(m.slices, reference[m.round].slices, strict=True) for m in mine)
    ratios = [rate / other for some in pairs for rate, other in some] or round_ratios
    ratio, interval = estimate(ratios)
    latencies = [m.latency_ms for m in mine if m.latency_ms is not None]
    return Row(
        workload,
        unit,
        path,
        rate=median(m.rate for m in mine),
        latency_ms=median(latencies) if latencies else None,
        ratio=ratio,
        lowest=min(round_ratios),
        highest=max(round_ratios),
        cpu={part: median(m.cpu[part] for m in mine) for part in mine[0].cpu},
        interval=interval,
    )


def estimate(ratios: Sequence[float]) -> tuple[float, tuple[float, float] | None]:
    """Return the typical ratio and its confidence interval, which needs six ratios.

    These are the Hodges-Lehmann estimate and the interval of Wilcoxon's signed-rank test, on a
    logarithmic scale. They are nearly as precise as a mean, and a stalled slice hardly moves them.
    """
    count = len(ratios)
    means = sorted(sqrt(one * other) for one, other in combinations_with_replacement(ratios, 2))
    deviation = sqrt(count * (count + 1) * (2 * count + 1) / 24)
    rank = int(len(means) / 2 - NormalDist().inv_cdf((1 + CONFIDENCE) / 2) * deviation)
    if rank < 1:
        return median(ratios), None
    return median(means), (means[rank - 1], means[-rank])

"""Reduce the measures of a benchmark to medians, ratios and confidence intervals."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from math import comb
from statistics import median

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
    latencies = [m.latency_ms for m in mine if m.latency_ms is not None]
    return Row(
        workload,
        unit,
        path,
        rate=median(m.rate for m in mine),
        latency_ms=median(latencies) if latencies else None,
        ratio=median(ratios),
        lowest=min(round_ratios),
        highest=max(round_ratios),
        cpu={part: median(m.cpu[part] for m in mine) for part in mine[0].cpu},
        interval=median_interval(ratios),
    )


def median_interval(values: Sequence[float]) -> tuple[float, float] | None:
    """Return a confidence interval of the median, or None with fewer than six values.

    This is the sign test's interval, which assumes no distribution: each value has one chance in
    two of being under the true median.
    """
    ordered, count = sorted(values), len(values)
    found, ways = None, 0
    for dropped in range(count // 2):
        ways += comb(count, dropped)
        chance_outside = 2 * ways / 2**count
        if chance_outside > 1 - CONFIDENCE:
            break
        found = ordered[dropped], ordered[count - 1 - dropped]
    return found

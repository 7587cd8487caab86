"""Do two members accept writes? Judged from samples, without a cluster.

A sample is one attempt at a committed write; only an acknowledged commit means that a server
accepts writes: one that answers a query, or writes a row that it cannot commit, does not.

A promotion begins a timeline above all others. So once a server has acknowledged a write on some
timeline, no other server may acknowledge, on that timeline or an older one, a write that began
after that acknowledgement. Two writes that overlap prove nothing: either may have come first. A
primary that gets its place back does so on a newer timeline, and is none.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from citadelle.base.numbers import decimal

# Only this many violations are kept as examples; all are counted.
EXAMPLES = 20


class Answer(StrEnum):
    """How one attempt to write ended."""

    ACKNOWLEDGED = "acquittée"
    REFUSED = "refusée"
    SILENT = "sans réponse"
    UNREACHABLE = "injoignable"


@dataclass(frozen=True)
class Sample:
    """One write attempt by one probe; its times are in seconds of a monotonic clock.

    ``node`` and ``timeline`` come from the server, and are only known when it acknowledged.
    """

    probe: str
    started: float
    ended: float
    outcome: Answer
    node: str = ""
    timeline: int = 0


@dataclass(frozen=True)
class Violation:
    """Node ``late`` acknowledged a write after node ``early`` had superseded it."""

    early: str
    early_timeline: int
    late: str
    late_timeline: int
    seconds: float

    def __str__(self) -> str:
        return (
            f"{self.late} (timeline {self.late_timeline}) a acquitté une écriture commencée "
            f"{decimal(self.seconds, 3)} s après un acquittement de {self.early} "
            f"(timeline {self.early_timeline})"
        )


class SplitBrainDetector:
    """Detects two primaries from samples that several threads add in any order.

    A promotion starts a timeline above all others. So once a server has acknowledged a write on
    some timeline, no other server may acknowledge, on that timeline or an older one, a write that
    began later. Overlapping writes prove nothing, since either may have come first. A former
    primary that is promoted again has a newer timeline, which is no violation. Memory grows with
    the number of promotions, not with time.
    """

    def __init__(self, probes: Iterable[str] = ()) -> None:
        self.probes = frozenset(probes)
        self.counts: Counter[tuple[str, Answer]] = Counter()
        self.violation_count = 0
        self.violations: list[Violation] = []
        self._first_end: dict[tuple[str, int], float] = {}
        self._last_start: dict[tuple[str, int], float] = {}
        self._lock = threading.Lock()

    def add(self, sample: Sample) -> None:
        """Take one sample into account."""
        with self._lock:
            self.counts[sample.probe, sample.outcome] += 1
            if sample.outcome is Answer.ACKNOWLEDGED:
                self._acknowledged(sample)

    @property
    def acknowledged(self) -> int:
        """How many writes were acknowledged, by whatever server."""
        return sum(n for (_, outcome), n in self.counts.items() if outcome is Answer.ACKNOWLEDGED)

    @property
    def promoted(self) -> bool:
        """Whether writes were acknowledged by two servers, or on two timelines."""
        return len(self._first_end) > 1

    @property
    def blind(self) -> list[str]:
        """The probes whose writes no server has acknowledged or refused yet."""
        answered = (Answer.ACKNOWLEDGED, Answer.REFUSED)
        with self._lock:
            return sorted(self.probes - {probe for probe, what in self.counts if what in answered})

    def tally(self) -> Counter[tuple[str, Answer]]:
        """Return how often each probe had each answer so far."""
        with self._lock:
            return self.counts.copy()

    @property
    def samples(self) -> int:
        """How many attempts there were."""
        return sum(self.counts.values())

    def _acknowledged(self, sample: Sample) -> None:
        own = (sample.node, sample.timeline)
        for (node, timeline), end in self._first_end.items():
            if node != sample.node and timeline >= sample.timeline and end < sample.started:
                self._violated(Violation(node, timeline, *own, sample.started - end))
        for (node, timeline), start in self._last_start.items():
            if node != sample.node and timeline <= sample.timeline and sample.ended < start:
                self._violated(Violation(*own, node, timeline, start - sample.ended))
        self._first_end[own] = min(self._first_end.get(own, sample.ended), sample.ended)
        self._last_start[own] = max(self._last_start.get(own, sample.started), sample.started)

    def _violated(self, violation: Violation) -> None:
        self.violation_count += 1
        if len(self.violations) < EXAMPLES:
            self.violations.append(violation)

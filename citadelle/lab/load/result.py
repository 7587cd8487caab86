"""The result of a load, and its check against the thresholds of its plan."""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from citadelle.lab.load.ledger import Verdict
from citadelle.lab.load.load_plan import THRESHOLDS, LoadPlan


@dataclass(frozen=True)
class Second:
    """One second of the timeline; latencies are None when no request was answered in it."""

    at: int
    answered: int
    errors: int
    p50_ms: float | None
    p99_ms: float | None
    max_ms: float | None


@dataclass(frozen=True)
class Mark:
    """An event ``at`` seconds after the start, such as a fault or its end."""

    at: float
    text: str


@dataclass(frozen=True)
class Gap:
    """A period without any acknowledged write, which begins ``at`` seconds after the start."""

    at: float
    seconds: float


@dataclass(frozen=True)
class ErrorClass:
    """Errors of one kind; ``stage`` says whether the client was connecting or had asked."""

    stage: str
    name: str
    count: int
    first_message: str
    first_at: float


@dataclass(frozen=True)
class ClientReport:
    """The figures of one kind of client of the mixed workload.

    ``errors`` and their first ``messages`` are keyed by class. ``lost`` counts the acknowledged
    commits that are missing, and is None when they were not checked.
    """

    name: str
    title: str
    completed: int
    longest_wait_seconds: float
    errors: Mapping[str, int]
    messages: Mapping[str, str]
    lost: int | None


@dataclass(frozen=True)
class MixedReport:
    """The result of the mixed workload; each tuple of strings lists problems, in French.

    ``unread`` says why the commits could not be checked. ``archive`` is None without a repository.
    """

    clients: tuple[ClientReport, ...]
    unread: tuple[str, ...]
    replication: tuple[str, ...]
    archive: tuple[str, ...] | None

    def problems(self, *, may_lose: bool = False) -> list[str]:
        """Return what fails the run. The clients' errors are reported, but fail nothing."""
        lost = [f"{c.title} : commits acquittés perdus : {c.lost}" for c in self.clients if c.lost]
        return [*([] if may_lose else lost), *self.unread, *self.replication, *(self.archive or ())]

    def summary(self) -> str:
        """Return the state of replication and of the archive in one line."""
        replicas = "en défaut" if self.replication else "tous en streaming et à jour"
        archive = "en défaut" if self.archive else "aucun nouveau trou"
        archive = "non vérifiée, aucun dépôt" if self.archive is None else archive
        return f"Réplicas : {replicas}. Archive du WAL : {archive}."


@dataclass(frozen=True)
class Result:
    """The result of a load; latencies (ms) cover answered requests, and may be 5 % too high.

    ``longest_gap`` includes the time before the first and after the last write. ``refusals`` are
    the connection attempts that the pool retried, which the application did not see. ``unsent``
    counts the requests of an open loop that were due but not yet sent at the end.
    """

    plan: LoadPlan
    started: str
    run: str
    duration_seconds: float
    writes: int
    reads: int
    p50_ms: float | None
    p99_ms: float | None
    max_ms: float | None
    longest_gap: Gap | None
    errors: tuple[ErrorClass, ...]
    refusals: tuple[ErrorClass, ...]
    unsent: int
    seconds: tuple[Second, ...]
    marks: tuple[Mark, ...]
    verdict: Verdict
    mixed: MixedReport | None = None

    @property
    def answered(self) -> int:
        """Requests that succeeded."""
        return self.writes + self.reads

    @property
    def error_count(self) -> int:
        """Errors that the application saw."""
        return sum(error.count for error in self.errors)

    @property
    def longest_gap_seconds(self) -> float | None:
        """The longest time without an acknowledged write; None when the run wrote nothing."""
        return self.longest_gap.seconds if self.longest_gap else None

    @property
    def per_second(self) -> float:
        """Mean of requests answered per second."""
        return self.answered / self.duration_seconds if self.duration_seconds else 0.0

    def problems(self) -> list[str]:
        """Return, in French, all that makes the run a failure; empty when it is none."""
        verdict = self.verdict
        found = [
            f"écritures {what} : {count}"
            for what, count in (("perdues", verdict.lost), ("fantômes", verdict.phantom))
            if count
        ]
        found += [verdict.problem] if verdict.problem else []
        found += self.mixed.problems() if self.mixed else []
        found += [] if self.answered else ["aucune requête n'a réussi"]
        return found + [
            problem for name in THRESHOLDS if (problem := self._exceeded(name)) is not None
        ]

    def as_json(self) -> dict[str, Any]:
        """Return everything as plain JSON values."""
        shown = dataclasses.asdict(dataclasses.replace(self, plan=LoadPlan()))
        return shown | {
            "plan": {**vars(self.plan), "fail_on": dict(self.plan.fail_on)},
            "answered": self.answered,
            "error_count": self.error_count,
            "per_second": self.per_second,
            "longest_gap_seconds": self.longest_gap_seconds,
            "problems": self.problems(),
        }

    def _exceeded(self, name: str) -> str | None:
        limit = self.plan.fail_on.get(name)
        if limit is None:
            return None
        value = MEASURES[name](self)
        if value is None:
            return f"{name} : rien à mesurer, limite {limit:g} {THRESHOLDS[name]}"
        wrong = value < limit if name == "throughput" else value > limit
        return f"{name} : {value:.3g}, limite {limit:g} {THRESHOLDS[name]}" if wrong else None


MEASURES: dict[str, Callable[[Result], float | None]] = {
    "errors": lambda result: result.error_count,
    "gap": lambda result: result.longest_gap_seconds,
    "p50": lambda result: result.p50_ms,
    "p99": lambda result: result.p99_ms,
    "max": lambda result: result.max_ms,
    "throughput": lambda result: result.per_second,
}


def milliseconds(seconds: float) -> float | None:
    """Convert to milliseconds with three decimals; NaN, which JSON lacks, becomes None."""
    return None if math.isnan(seconds) else round(1000 * seconds, 3)

"""The outcome of one run of a fault, and its check against the fault's expectations."""

from __future__ import annotations

import dataclasses
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import zip_longest
from typing import Any

from citadelle.base.numbers import decimal, quantity
from citadelle.lab.faults.fault import Fault
from citadelle.lab.faults.probes import Answer, SplitBrainDetector
from citadelle.lab.load.ledger import Verdict
from citadelle.lab.load.result import MixedReport, Result

# How often a probe must reach the old primary during the fault. Once is not enough: the first
# answer may come from a connection that was open when the fault struck.
REACHED = 2


@dataclass(frozen=True)
class EndpointStats:
    """The figures of the clients of one endpoint; times are in seconds.

    ``gap`` is the longest time without an acknowledged write, and None when no write was
    acknowledged. ``errors`` counts the application's errors by class, and ``phases`` from each mark
    to the next. ``lost_at`` holds when the first and the last lost write were acknowledged (seconds
    since 1970). ``unknown`` says why the ledger could not be compared.
    """

    lost: int
    phantom: int
    in_doubt: int
    writes: int
    gap: float | None
    errors: Mapping[str, int] = field(default_factory=dict)
    phases: Mapping[str, int] = field(default_factory=dict)
    lost_at: tuple[float, float] | None = None
    unknown: str = ""

    @property
    def compared(self) -> bool:
        """Whether there were writes, and all were compared with the primary."""
        return bool(self.writes) and not self.unknown

    @property
    def error_count(self) -> int:
        """Errors of every class."""
        return sum(self.errors.values())


def endpoint_stats(result: Result) -> EndpointStats:
    """Summarise the result of a load."""
    verdict = result.verdict
    return EndpointStats(
        lost=verdict.lost,
        phantom=verdict.phantom,
        in_doubt=verdict.doubt,
        writes=result.writes,
        gap=result.longest_gap_seconds if result.writes else None,
        errors={f"{e.stage} : {e.name}": e.count for e in result.errors},
        phases=phases(result),
        lost_at=_lost_at(verdict),
        unknown=verdict.problem,
    )


def phases(result: Result) -> dict[str, int]:
    """Return the errors from each mark to the next, to the second; a mark's own second counts."""
    ends = [int(mark.at) for mark in result.marks[1:]]
    found = {}
    for mark, end in zip_longest(result.marks, ends, fillvalue=None):
        if mark is not None:
            inside = (s for s in result.seconds if int(mark.at) <= s.at)
            found[mark.text] = sum(s.errors for s in inside if end is None or s.at < end)
    return found


def _lost_at(verdict: Verdict) -> tuple[float, float] | None:
    if verdict.lost_first_at is None or verdict.lost_last_at is None:
        return None
    return verdict.lost_first_at, verdict.lost_last_at


@dataclass(frozen=True)
class ProbeStats:
    """What the probes saw: attempts, acknowledged writes, split brains and any promotion.

    ``during`` counts the answers of each probe while the fault lasted. ``unanswered`` names the
    probes that got no answer once the cluster was healthy again.
    """

    samples: int
    acknowledged: int
    dual: int
    examples: tuple[str, ...] = ()
    promoted: bool = False
    during: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    unanswered: tuple[str, ...] = ()


def probe_stats(
    judge: SplitBrainDetector, during: Counter[tuple[str, Answer]], unanswered: Sequence[str]
) -> ProbeStats:
    """Summarise the detector's findings, and the probes' answers during the fault."""
    examples = tuple(str(violation) for violation in judge.violations)
    probes = sorted({probe for probe, _ in during})
    return ProbeStats(
        judge.samples,
        judge.acknowledged,
        judge.violation_count,
        examples,
        judge.promoted,
        {name: {a.value: during[name, a] for a in Answer} for name in probes},
        tuple(unanswered),
    )


@dataclass(frozen=True)
class Outcome:
    """The outcome of one run of a fault.

    ``health_seconds`` runs from the end of the fault to full health, and is None if that never
    came. ``incidents`` are failures of the experiment itself, in French. ``foretold`` is the
    announced window of data loss, for a fault that may lose writes. ``old_primary`` is the primary
    that the fault struck, if any. ``succession_seconds`` runs from the fault to the fast failover,
    and is None without one. ``without_standby_seconds`` is the longest time without a synchronous
    standby. ``alerts`` has the delay of each alert that fired. ``unproven`` says, in French, what
    the fault's proof did not see.
    """

    fault: Fault
    started: str
    held_seconds: float
    health_seconds: float | None
    pooled: EndpointStats
    direct: EndpointStats
    watch: ProbeStats
    notes: tuple[str, ...] = ()
    incidents: tuple[str, ...] = ()
    foretold: tuple[float, float] | None = None
    old_primary: str = ""
    succession_seconds: float | None = None
    without_standby_seconds: float | None = None
    alerts: Mapping[str, float] = field(default_factory=dict)
    mixed: MixedReport | None = None
    unproven: tuple[str, ...] = ()

    def lost(self) -> list[str]:
        """Return the problems with writes: lost, phantom, not compared, or none acknowledged."""
        found = []
        for name, seen in (("pooler", self.pooled), ("direct", self.direct)):
            found += [] if seen.writes else [f"aucune écriture acquittée ({name}) : rien à perdre"]
            if seen.lost and self.fault.loses_nothing:
                found.append(f"{quantity(seen.lost, 'écriture acquittée perdue')} ({name})")
            elif seen.lost and not within(seen.lost_at, self.foretold):
                found.append(
                    f"{quantity(seen.lost, 'écriture perdue')} hors de la perte annoncée ({name})"
                )
            found += (
                [f"{quantity(seen.phantom, 'écriture fantôme')} ({name})"] if seen.phantom else []
            )
            if seen.unknown:
                found.append(f"écritures acquittées non comparées ({name}) : {seen.unknown}")
        return found

    def dual(self) -> list[str]:
        """Return the evidence of two primaries, or why the probes could not have seen them."""
        if not self.watch.dual:
            return self.blind()
        return [
            f"deux primaires ({self.watch.dual} fois) : {self.watch.examples[0]}",
            *self.blind(),
        ]

    def blind(self) -> list[str]:
        """Return why two primaries might have gone unseen; empty when they could not."""
        if not self.watch.acknowledged:
            return ["le veilleur n'a vu aucune écriture acquittée"]
        if self.watch.unanswered:
            names = ", ".join(self.watch.unanswered)
            return [f"veilleur aveugle : aucune réponse de {names} après la panne"]
        if not self.fault.watched:
            return []
        seen = self.watch.during.get(self.old_primary, {})
        reached = sum(count for answer, count in seen.items() if answer != Answer.UNREACHABLE)
        if reached >= REACHED:
            return []
        asked, name = sum(seen.values()), self.old_primary or "inconnu"
        return [
            f"veilleur aveugle : ancien primaire ({name}) atteint {reached} fois sur {asked} "
            "pendant la panne"
        ]

    def effect(self) -> list[str]:
        """Return the effects that were not seen, and how the cluster's response was unexpected."""
        fault, gap = self.fault, self.pooled.gap
        found = [f"l'effet de la panne n'a pas été constaté : {why}" for why in self.unproven]
        if fault.promotes is not None and fault.promotes != self.watch.promoted:
            found.append(
                "aucun primaire n'a été promu"
                if fault.promotes
                else "un primaire a été promu, alors que rien ne devait l'être"
            )
        succeeded = self.succession_seconds is not None
        if fault.succeeded is not None and fault.succeeded != succeeded:
            found.append(
                "un réplica a pris le verrou sans cause"
                if succeeded
                else "aucun réplica n'a pris le verrou : le bail a décidé"
            )
        if fault.min_gap_seconds is not None and gap is not None and gap < fault.min_gap_seconds:
            found.append(
                f"les commits n'ont pas attendu : {decimal(gap)} s sans écriture "
                f"(au moins {fault.min_gap_seconds:g} s attendues)"
            )
        return found

    def failures(self) -> list[str]:
        """Return what must not happen in any run, whatever the medians say."""
        mixed = self.mixed.problems(may_lose=not self.fault.loses_nothing) if self.mixed else []
        return [*self.lost(), *self.dual(), *self.effect(), *self.incidents, *mixed]

    def problems(self) -> list[str]:
        """Return every failure and missed target; empty when the fault was survived."""
        targets = missed(self.fault, self.pooled.gap, self.pooled.error_count)
        return [*self.failures(), *targets, *self.noise()]

    def noise(self) -> list[str]:
        """Return the errors of pooled clients in the quiet phases, and any missing mark."""
        seen = ((name, self.pooled.phases.get(name)) for name in self.fault.quiet)
        return [
            f"repère « {name} » absent : les erreurs qui le suivent ne sont pas jugées"
            if errors is None
            else f"{quantity(errors, 'erreur')} par le pooler après « {name} »"
            for name, errors in seen
            if errors != 0
        ]

    def as_json(self) -> dict[str, Any]:
        """Return everything as plain JSON values."""
        shown = dataclasses.asdict(self)
        del shown["fault"]
        return {
            "name": self.fault.name,
            "title": self.fault.title,
            "max_gap_seconds": self.fault.max_gap_seconds,
            "max_pooled_errors": self.fault.max_pooled_errors,
            "promotes": self.fault.promotes,
            "succeeded": self.fault.succeeded,
            "min_gap_seconds": self.fault.min_gap_seconds,
            **shown,
            "problems": self.problems(),
        }


def within(lost: tuple[float, float] | None, foretold: tuple[float, float] | None) -> bool:
    """Return whether the lost writes fall in the announced window; False without one."""
    if lost is None or foretold is None:
        return False
    return foretold[0] <= lost[0] and lost[1] <= foretold[1]


def missed(fault: Fault, gap: float | None, errors: float) -> list[str]:
    """Return the targets of a fault that the pooled clients' gap (seconds) and errors miss."""
    found = []
    limit, most = fault.max_gap_seconds, fault.max_pooled_errors
    if gap is not None and limit is not None and gap > limit:
        found.append(f"{decimal(gap)} s sans écriture (cible : {limit:g} s)")
    if most is not None and errors > most:
        found.append(f"{quantity(errors, 'erreur')} par le pooler (cible : {most})")
    return found

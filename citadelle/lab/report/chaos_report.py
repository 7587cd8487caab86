"""The report of `invoke chaos.run`: a console table, an HTML page and JSON.

The runs of one fault make one line, with sums of what must never happen and medians of the times.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

from rich.table import Table

from citadelle.base.numbers import amount, count, quantity
from citadelle.base.pages import REPORTS, Head
from citadelle.base.progress import console
from citadelle.lab.faults.catalogue import KNOWN, SHORT
from citadelle.lab.faults.fault import Fault
from citadelle.lab.faults.loads import THREADS
from citadelle.lab.faults.outcome import EndpointStats, Outcome, missed
from citadelle.lab.report import chart, writer
from citadelle.lab.report.stress_report import show_mixed
from citadelle.model.topology import Topology

NUMBERS = ("Perdues", "Coupure", "Failover", "Pooler", "Direct", "Santé")


def catalogue() -> Table:
    """Return every fault as a table, with a mark on those that every verification plays."""
    rows = ((fault.name, "✔" if fault.name in SHORT else "", fault.what) for fault in KNOWN)
    columns = ("Panne", "", "Ce qui est fait")
    return writer.table("Pannes (✔ : dans chaque vérification)", columns, (), rows)


def table(found: Sequence[FaultSummary]) -> Table:
    """Return one row per fault; times and errors are medians."""
    rows = (
        (
            line.fault.name,
            "?" if line.uncompared else str(line.lost + line.phantom),
            *map(amount, (line.gap, line.succession)),
            *map(count, (line.pooled_errors, line.direct_errors)),
            amount(line.health),
            writer.PROBLEM if line.problems else "[green]✔[/]",
        )
        for line in found
    )
    return writer.table("Pannes (durées en secondes)", ("Panne", *NUMBERS, ""), NUMBERS, rows)


def show(outcomes: Sequence[Outcome]) -> None:
    """Print the table, then what went wrong, fault by fault."""
    found = summarise(outcomes)
    for run in outcomes:
        if run.mixed:
            show_mixed(run.mixed, f"Charge mixte : {run.fault.name}")
    console.print(table(found))
    for line in found:
        if line.without_standby is not None:
            seconds = amount(line.without_standby)
            console.print(f"{line.fault.name} : {seconds} s d'affilée sans réplica synchrone.")
    for line in found:
        writer.show_lines(line.problems, f"{writer.PROBLEM} {line.fault.name} :")


def survived(outcomes: Sequence[Outcome]) -> bool:
    """Return whether at least one fault was played, and none had a problem."""
    return bool(outcomes) and not any(line.problems for line in summarise(outcomes))


def write(topology: Topology, outcomes: Sequence[Outcome], folder: Path = REPORTS) -> Path:
    """Write chaos.html, with the failed faults first, and chaos.json; return the page's path."""
    lines = summarise(outcomes)
    has_survived = survived(outcomes)
    if has_survived:
        verdict = "Chaque panne a été surmontée."
    else:
        broken = [line for line in lines if line.problems]
        verdict = f"{quantity(len(broken), 'panne')} sur {len(lines)} demandent un regard."
    head = Head("pannes", writer.now(), has_survived, verdict, topology.settings.cluster_name)
    content = {
        "cluster": head.cluster,
        "date": head.date.isoformat(timespec="seconds"),
        "survived": has_survived,
        "faults": [line.as_json() for line in lines],
        "runs": [outcome.as_json() for outcome in outcomes],
    }
    lines.sort(key=lambda line: not line.problems)
    values = {
        "lines": lines,
        "runs": outcomes,
        "headlines": headlines(lines),
        "chart": chart.bars(
            [(line.fault.name, line.gap, line.fault.max_gap_seconds) for line in lines]
        ),
        "size": chart,
        "samples": sum(outcome.watch.samples for outcome in outcomes),
        "threads": THREADS,
    }
    return writer.write(folder, "chaos", "chaos", head, content, **values)


@dataclass(frozen=True)
class FaultSummary:
    """The runs of one fault, aggregated; times are in seconds, and None when no run has one.

    The times and the error counts are medians, except ``worst_gap``, which is the maximum.
    ``lost``, ``phantom`` and ``dual`` are sums over both endpoints and all runs; nothing is known
    of the ``uncompared`` ledgers, nor of the runs whose probes were ``blind``. ``alerts`` has the
    earliest time of each alert. In ``problems``, targets are checked on the medians and failures
    run by run.
    """

    fault: Fault
    runs: int
    lost: int
    phantom: int
    dual: int
    uncompared: int
    blind: int
    gap: float | None
    worst_gap: float | None
    direct_gap: float | None
    pooled_errors: float
    direct_errors: float
    pooled_classes: dict[str, int]
    direct_classes: dict[str, int]
    health: float | None
    succession: float | None
    without_standby: float | None
    problems: tuple[str, ...]
    notes: tuple[str, ...]
    alerts: dict[str, float]

    def as_json(self) -> dict[str, Any]:
        """Return the line as plain JSON values."""
        found = {name: value for name, value in vars(self).items() if name != "fault"}
        return {"name": self.fault.name, "title": self.fault.title, **found}


@dataclass(frozen=True)
class Headline:
    """A guarantee over all faults, which is kept, broken or not verified."""

    kept: bool
    text: str


def headlines(found: Sequence[FaultSummary]) -> tuple[Headline, Headline]:
    """Return the verdicts on lost writes and on split brain; an unverified one is a failure."""
    runs = sum(line.runs for line in found)
    lost = sum(line.lost + line.phantom for line in found)
    dual = sum(line.dual for line in found)
    uncompared = sum(line.uncompared for line in found)
    blind = sum(line.blind for line in found)
    return (
        _headline(
            f"{quantity(lost, 'écriture acquittée perdue')} ou fantôme",
            lost,
            f"écritures acquittées non comparées {uncompared} fois sur {2 * runs}",
            uncompared or not runs,
        ),
        _headline(
            f"{dual} fois deux primaires à la fois",
            dual,
            f"veilleur aveugle dans {blind} essais sur {runs}",
            blind or not runs,
        ),
    )


def _headline(count: str, broken: int, gap: str, unverified: int) -> Headline:
    if broken:
        return Headline(False, f"✘ {count}" + (f" ({gap})." if unverified else "."))
    if unverified:
        return Headline(False, f"✘ Non vérifié : {gap}.")
    return Headline(True, f"✔ {count}.")


def summarise(outcomes: Iterable[Outcome]) -> list[FaultSummary]:
    """Return one line per fault, in the order in which they were first played."""
    groups: dict[str, list[Outcome]] = {}
    for outcome in outcomes:
        groups.setdefault(outcome.fault.name, []).append(outcome)
    return [_line(group) for group in groups.values()]


def _line(runs: Sequence[Outcome]) -> FaultSummary:
    endpoints = [endpoint for run in runs for endpoint in (run.pooled, run.direct)]
    mixed = [client for run in runs if run.mixed for client in run.mixed.clients]
    gaps = [run.pooled.gap for run in runs if run.pooled.gap is not None]
    gap = _median(gaps)
    errors = median(run.pooled.error_count for run in runs)
    lost = sum(endpoint.lost for endpoint in endpoints)
    lost += sum(client.lost or 0 for client in mixed)
    return FaultSummary(
        fault=runs[0].fault,
        runs=len(runs),
        lost=lost,
        phantom=sum(endpoint.phantom for endpoint in endpoints),
        dual=sum(run.watch.dual for run in runs),
        uncompared=sum(not endpoint.compared for endpoint in endpoints),
        blind=sum(bool(run.blind()) for run in runs),
        gap=gap,
        worst_gap=max(gaps, default=None),
        direct_gap=_median(run.direct.gap for run in runs),
        pooled_errors=errors,
        direct_errors=median(run.direct.error_count for run in runs),
        pooled_classes=_classes(runs, lambda run: run.pooled),
        direct_classes=_classes(runs, lambda run: run.direct),
        health=_median(run.health_seconds for run in runs),
        succession=_median(run.succession_seconds for run in runs),
        without_standby=_median(run.without_standby_seconds for run in runs),
        problems=(*_failures(runs), *missed(runs[0].fault, gap, errors)),
        notes=_distinct(note for run in runs for note in run.notes),
        alerts=_earliest(run.alerts for run in runs),
    )


def _failures(runs: Sequence[Outcome]) -> Iterator[str]:
    """Yield what must not happen even once, with the run's number when there are several."""
    for number, run in enumerate(runs, 1):
        for failure in (*run.failures(), *run.noise()):
            yield f"essai {number} : {failure}" if len(runs) > 1 else failure


def _classes(runs: Sequence[Outcome], side: Callable[[Outcome], EndpointStats]) -> dict[str, int]:
    total: Counter[str] = Counter()
    for run in runs:
        total.update(side(run).errors)
    return dict(total.most_common())


def _earliest(runs: Iterable[Mapping[str, float]]) -> dict[str, float]:
    found: dict[str, float] = {}
    for seconds, name in sorted((s, name) for alerts in runs for name, s in alerts.items()):
        found.setdefault(name, seconds)
    return found


def _median(values: Iterable[float | None]) -> float | None:
    known = [value for value in values if value is not None]
    return median(known) if known else None


def _distinct(texts: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(texts))

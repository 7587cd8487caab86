"""The report of `invoke chaos.run`: a console table, an HTML page and JSON.

The runs of one fault make one line, with sums of what must never happen and medians of the times.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from rich.table import Table

from citadelle.base.numbers import amount, count, quantity
from citadelle.base.pages import REPORTS, Head
from citadelle.base.progress import console
from citadelle.lab.faults.catalogue import FAULTS, SHORT
from citadelle.lab.faults.loads import THREADS
from citadelle.lab.faults.outcome import Outcome
from citadelle.lab.faults.summary import FaultSummary, headlines, summarise
from citadelle.lab.load.report import show_mixed
from citadelle.lab.report import chart, writer
from citadelle.model.topology import Topology

NUMBERS = ("Perdues", "Coupure", "Failover", "Pooler", "Direct", "Santé")


def catalogue() -> Table:
    """Return every fault as a table, with a mark on those that every verification plays."""
    rows = ((fault.name, "✔" if fault.name in SHORT else "", fault.what) for fault in FAULTS)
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
        writer.show_lines(line.problems, f"{writer.PROBLEM} {line.fault.name} :")


def survived(outcomes: Sequence[Outcome]) -> bool:
    """Return whether at least one fault was played, and none had a problem."""
    return bool(outcomes) and not any(line.problems for line in summarise(outcomes))


def write(topology: Topology, outcomes: Sequence[Outcome], folder: Path = REPORTS) -> Path:
    """Write chaos.html, with the failed faults first, and chaos.json; return the page's path."""
    found, kept = summarise(outcomes), survived(outcomes)
    broken = sum(bool(line.problems) for line in found)
    verdict = f"{quantity(broken, 'panne')} sur {len(found)} demandent un regard."
    verdict = "Chaque panne a été surmontée." if kept else verdict
    head = Head("pannes", writer.now(), kept, verdict, topology.settings.cluster_name)
    content = {
        "cluster": head.cluster,
        "date": head.date.isoformat(timespec="seconds"),
        "survived": kept,
        "faults": [line.as_json() for line in found],
        "runs": [outcome.as_json() for outcome in outcomes],
    }
    found.sort(key=lambda line: not line.problems)
    values = {
        "lines": found,
        "runs": outcomes,
        "headlines": headlines(found),
        "chart": chart.bars(
            [(one.fault.name, one.gap, one.fault.max_gap_seconds) for one in found]
        ),
        "size": chart,
        "samples": sum(outcome.watch.samples for outcome in outcomes),
        "threads": THREADS,
    }
    return writer.write(folder, "chaos", "chaos", head, content, **values)

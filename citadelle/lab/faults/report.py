"""What was seen of every fault: a table, one page that prints and needs no network, and JSON."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

from rich.table import Table

from citadelle.base import pages, progress
from citadelle.base.numbers import amount, count, quantity
from citadelle.base.pages import REPORTS, Head
from citadelle.base.progress import console, plain
from citadelle.lab.faults import chart
from citadelle.lab.faults.catalogue import FAULTS, SHORT
from citadelle.lab.faults.loads import THREADS
from citadelle.lab.faults.outcome import Outcome
from citadelle.lab.faults.summary import Line, headlines, lines
from citadelle.model.topology import Topology

STEM = "chaos"
NUMBERS = ("Perdues", "Coupure", "Failover", "Pooler", "Direct", "Santé")


def catalogue() -> Table:
    """Return every fault as a table; those of every verification are marked."""
    grid = progress.table("Pannes (✔ : dans chaque vérification)", "Panne", "", "Ce qui est fait")
    for fault in FAULTS:
        grid.add_row(fault.name, "✔" if fault.name in SHORT else "", fault.what)
    return grid


def table(found: Sequence[Line]) -> Table:
    """Return one row per fault; times and errors are medians."""
    grid = progress.table("Pannes (durées en secondes)", "Panne", *NUMBERS, "", numbers=NUMBERS)
    for line in found:
        grid.add_row(
            line.fault.name,
            "?" if line.uncompared else str(line.lost + line.phantom),
            amount(line.gap),
            amount(line.succession),
            count(line.pooled_errors),
            count(line.direct_errors),
            amount(line.health),
            "[red]✘[/]" if line.problems else "[green]✔[/]",
        )
    return grid


def show(outcomes: Sequence[Outcome]) -> None:
    """Print the table, then what went wrong, fault by fault."""
    found = lines(outcomes)
    for run in outcomes:
        if run.mixed:
            run.mixed.show(f"Charge mixte : {run.fault.name}")
    console.print(table(found))
    for line in found:
        for problem in line.problems:
            console.print(f"[red]✘[/] {line.fault.name} : {plain(problem)}")


def write(topology: Topology, outcomes: Sequence[Outcome], folder: Path = REPORTS) -> Path:
    """Write the page and the JSON into a folder and return the page's path."""
    return pages.write(folder, STEM, as_html(topology, outcomes), as_json(topology, outcomes))


def survived(outcomes: Sequence[Outcome]) -> bool:
    """Tell whether there was any fault, and every one went as it should."""
    return bool(outcomes) and not any(line.problems for line in lines(outcomes))


def as_json(topology: Topology, outcomes: Sequence[Outcome]) -> dict[str, object]:
    """Return the report for programs; times in seconds, dates in ISO 8601."""
    return {
        "cluster": topology.settings.cluster_name,
        "date": datetime.now(UTC).isoformat(timespec="seconds"),
        "survived": survived(outcomes),
        "faults": [line.as_json() for line in lines(outcomes)],
        "runs": [outcome.as_json() for outcome in outcomes],
    }


def as_html(topology: Topology, outcomes: Sequence[Outcome]) -> str:
    """Return the report for people: no script, no link, nothing fetched."""
    found = sorted(lines(outcomes), key=lambda line: not line.problems)
    broken = sum(bool(line.problems) for line in found)
    kept = survived(outcomes)
    verdict = f"{quantity(broken, 'panne')} sur {len(found)} demandent un regard."
    head = Head(
        title="pannes",
        date=datetime.now(UTC),
        kept=kept,
        verdict="Chaque panne a été surmontée." if kept else verdict,
        cluster=topology.settings.cluster_name,
    )
    return pages.render(
        "lab/templates/chaos.html.j2",
        head,
        lines=found,
        runs=outcomes,
        headlines=headlines(found),
        chart=chart.draw(found),
        size=chart,
        samples=sum(o.watch.samples for o in outcomes),
        threads=THREADS,
    )

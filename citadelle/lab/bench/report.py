"""A benchmark for people: a table, and one page that prints and needs no network; and its JSON."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from datetime import UTC, datetime

from rich.table import Table

from citadelle.base import pages, progress
from citadelle.base.numbers import amount, decimal, quantity
from citadelle.base.pages import REPORTS, Head
from citadelle.base.progress import console
from citadelle.lab.bench import result
from citadelle.lab.bench.cpu import LABELS
from citadelle.lab.bench.result import Measure, Row
from citadelle.lab.bench.workloads import SESSION, BenchPlan
from citadelle.model.topology import Topology


def show(plan: BenchPlan, found: list[Row]) -> None:
    """Print throughput, then the processor time of each workload."""
    numbers = ("débit", "latence (ms)", "rapport")
    grid = progress.table(plan.title, "Charge", "Chemin", *numbers, numbers=numbers)
    for row in found:
        cells = (f"{amount(row.rate)} {row.unit}", amount(row.latency_ms), decimal(row.ratio, 2))
        grid.add_row(row.workload, row.path, *cells)
    console.print(grid)
    for workload in dict.fromkeys(row.workload for row in found if row.cpu):
        console.print(processor([row for row in found if row.workload == workload]))


def processor(rows: list[Row]) -> Table:
    """Return one workload's processor time: a column per path, so that 80 columns hold it."""
    paths = tuple(row.path for row in rows)
    one = rows[0].unit.removesuffix("/s").removesuffix("s")
    title = f"Temps processeur, {rows[0].workload} (µs par {one})"
    grid = progress.table(title, "Composant", *paths, numbers=paths)
    for part in rows[0].cpu:
        grid.add_row(LABELS.get(part, part), *(amount(row.cpu[part]) for row in rows))
    grid.add_row("total", *(amount(row.total) for row in rows))
    return grid


def pooler(rows: list[Row]) -> Table:
    """Return PgBouncer's throughput relative to that of 5000."""
    numbers = ("rapport", "étendue")
    grid = progress.table(
        "PgBouncer rapporté à 5000", "Charge", "Chemin", *numbers, numbers=numbers
    )
    for row in rows:
        spread = f"{decimal(row.lowest, 2)} à {decimal(row.highest, 2)}"
        grid.add_row(row.workload, row.path, decimal(row.ratio, 2), spread)
    return grid


def page(
    plan: BenchPlan,
    found: list[Row],
    topology: Topology,
    when: datetime,
    pooled: Sequence[Row] = (),
) -> str:
    """Return the report as one HTML page."""
    head = Head(
        title=plan.title,
        date=when,
        kept=None,
        verdict=f"{quantity(len(found), 'mesure')}, chacune rapportée à sa référence.",
        cluster=topology.settings.cluster_name,
    )
    parts = {part: LABELS.get(part, part) for part in found[0].cpu}
    return pages.render(
        "lab/templates/bench.html.j2", head, plan=plan, rows=found, parts=parts, pooled=pooled
    )


def write(plan: BenchPlan, measures: list[Measure], topology: Topology, stem: str) -> None:
    """Show the medians, and write ``reports/<stem>.html`` and its JSON."""
    units = {w.name: w.unit for w in plan.workloads}
    found, pooled = result.rows(measures, units), result.pooler(measures, units)
    sessions = result.pooler(measures, units, SESSION)
    show(plan, found)
    if pooled:
        console.print(pooler(pooled + sessions))
    content = {"title": plan.title, "seconds": plan.seconds, "rounds": plan.rounds}
    content["pooler"] = [asdict(row) for row in pooled]
    content["pooler_session"] = [asdict(row) for row in sessions]
    html = page(plan, found, topology, datetime.now(UTC), pooled + sessions)
    path = pages.write(REPORTS, stem, html, content | result.as_json(found, measures))
    path = pages.keep(path, stem) if topology.several else path
    console.print(f"Rapport : reports/{path.name}")

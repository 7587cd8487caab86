"""The report of `invoke bench`: console tables, an HTML page and JSON."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict

from citadelle.base import pages
from citadelle.base.numbers import amount, decimal, quantity
from citadelle.base.pages import REPORTS, Head
from citadelle.base.progress import console
from citadelle.lab.bench import result
from citadelle.lab.bench.cpu import LABELS
from citadelle.lab.bench.result import Measure, Row
from citadelle.lab.bench.workloads import BALANCED, PEERS, POOLED, SESSION, BenchPlan
from citadelle.lab.report import writer
from citadelle.model.topology import Topology

# The columns of two console tables, each with the function that fills its cells.
THROUGHPUT: dict[str, Callable[[Row], str]] = {
    "débit": lambda row: f"{amount(row.rate)} {row.unit}",
    "latence (ms)": lambda row: amount(row.latency_ms),
    "rapport": lambda row: decimal(row.ratio, 2),
}
POOLER: dict[str, Callable[[Row], str]] = {
    "rapport": THROUGHPUT["rapport"],
    "étendue": lambda row: f"{decimal(row.lowest, 2)} à {decimal(row.highest, 2)}",
}


def _show(plan: BenchPlan, found: list[Row], compared: dict[str, list[Row]]) -> None:
    """Print throughput, the CPU time of each workload, and PgBouncer relative to other paths."""

    def by_path(title: str, rows: list[Row], columns: dict[str, Callable[[Row], str]]) -> None:
        cells = ((r.workload, r.path, *(cell(r) for cell in columns.values())) for r in rows)
        console.print(writer.table(title, ("Charge", "Chemin", *columns), (*columns,), cells))

    by_path(plan.title, found, THROUGHPUT)
    for workload in dict.fromkeys(row.workload for row in found if row.cpu):
        _show_cpu([row for row in found if row.workload == workload])
    for reference, rows in compared.items():
        by_path(f"PgBouncer rapporté à {reference}", rows, POOLER)


def _show_cpu(rows: list[Row]) -> None:
    """Print the CPU time of one workload, with a column per path so that it fits in 80 columns."""
    paths = tuple(row.path for row in rows)
    one = rows[0].unit.removesuffix("/s").removesuffix("s")
    title = f"Temps processeur, {rows[0].workload} (µs par {one})"
    cells = [(LABELS.get(part, part), *(amount(r.cpu[part]) for r in rows)) for part in rows[0].cpu]
    cells.append(("total", *(amount(row.total) for row in rows)))
    console.print(writer.table(title, ("Composant", *paths), paths, cells))


def write(plan: BenchPlan, measures: list[Measure], topology: Topology, stem: str) -> None:
    """Print the medians, and write ``reports/<stem>.html`` and its JSON."""
    units = {w.name: w.unit for w in plan.workloads}
    found, pooled = result.rows(measures, units), result.pooler(measures, units)
    sessions = result.pooler(measures, units, SESSION)
    peers = [row for e in (POOLED, SESSION) for row in result.pooler(measures, units, e, PEERS)]
    both = {BALANCED: pooled + sessions, PEERS: peers}
    compared = {reference: rows for reference, rows in both.items() if rows}
    _show(plan, found, compared)
    content = {
        "title": plan.title,
        "seconds": plan.seconds,
        "rounds": plan.rounds,
        "pooler": [asdict(row) for row in pooled],
        "pooler_session": [asdict(row) for row in sessions],
        "peers": [asdict(row) for row in peers],
        "medians": [asdict(row) for row in found],
        "measures": [asdict(measure) for measure in measures],
    }
    verdict = f"{quantity(len(found), 'mesure')}, chacune rapportée à sa référence."
    head = Head(plan.title, writer.now(), None, verdict, topology.settings.cluster_name)
    parts = {part: LABELS.get(part, part) for part in found[0].cpu}
    values = {"plan": plan, "rows": found, "parts": parts, "compared": compared}
    path = writer.write(REPORTS, stem, "bench", head, content, **values)
    path = pages.keep(path, stem) if topology.several else path
    console.print(f"Rapport : reports/{path.name}")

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

# A wider interval than this share of its ratio, on either side, is too vague to tune with.
PRECISION = 0.1


def _interval(row: Row) -> str:
    """Return the interval in French; a reference has none."""
    if row.interval is None or row.interval == (1, 1):
        return ""
    return " à ".join(decimal(bound, 2) for bound in row.interval)


def _precision(rows: list[Row]) -> str:
    """Return the French sentence that says how far the ratios can be trusted."""
    margins = [
        (row.interval[1] - row.interval[0]) / 2 / row.ratio
        for row in rows
        if row.interval and _interval(row)
    ]
    if not margins:
        return "Aucun intervalle de confiance : il faut six mesures par chemin (--rounds 6)."
    said = f"Les intervalles de confiance sont à {result.CONFIDENCE * 100:.0f} %."
    if vague := sum(margin > PRECISION for margin in margins):
        said += (
            f" Ils dépassent ±{PRECISION * 100:.0f} % pour {quantity(vague, 'rapport')} sur "
            f"{len(margins)} : augmentez --rounds pour les resserrer."
        )
    return said


# The columns of two console tables, each with the function that fills its cells.
POOLER: dict[str, Callable[[Row], str]] = {
    "rapport": lambda row: decimal(row.ratio, 2),
    "intervalle": _interval,
}
THROUGHPUT: dict[str, Callable[[Row], str]] = {
    "débit": lambda row: amount(row.rate),
    "latence (ms)": lambda row: amount(row.latency_ms),
    **POOLER,
}


def _show(plan: BenchPlan, found: list[Row], compared: dict[str, list[Row]]) -> None:
    """Print throughput, the CPU time of each workload, and PgBouncer relative to other paths."""
    for workload in dict.fromkeys(row.workload for row in found):
        rows = [row for row in found if row.workload == workload]
        title = f"{plan.title} : {workload}, en {rows[0].unit}"
        cells = ((row.path, *(cell(row) for cell in THROUGHPUT.values())) for row in rows)
        console.print(writer.table(title, ("Chemin", *THROUGHPUT), (*THROUGHPUT,), cells))
        if rows[0].cpu:
            _show_cpu(rows)
    for reference, rows in compared.items():
        title = f"PgBouncer rapporté à {reference}"
        cells = ((r.workload, r.path, *(cell(r) for cell in POOLER.values())) for r in rows)
        console.print(writer.table(title, ("Charge", "Chemin", *POOLER), (*POOLER,), cells))


def _show_cpu(rows: list[Row]) -> None:
    """Print the CPU time of one workload, with a column per path so that it fits in 80 columns."""
    paths = tuple(row.path.replace(" ", "\n") for row in rows)
    one = rows[0].unit.removesuffix("/s").removesuffix("s")
    title = f"Temps processeur, {rows[0].workload} (µs par {one})"
    cells = [(LABELS.get(part, part), *(amount(r.cpu[part]) for r in rows)) for part in rows[0].cpu]
    cells.append(("total", *(amount(row.total) for row in rows)))
    console.print(writer.table(title, ("Composant", *paths), paths, cells))


def write(plan: BenchPlan, measures: list[Measure], topology: Topology, stem: str) -> None:
    """Print the medians, and write ``reports/<stem>.html`` and its JSON."""
    units = {workload.name: workload.unit for workload in plan.workloads}
    medians = result.rows(measures, units)
    pooled = result.pooler(measures, units)
    sessions = result.pooler(measures, units, SESSION)
    peers = []
    for entry in (POOLED, SESSION):
        peers += result.pooler(measures, units, entry, PEERS)
    both = {BALANCED: pooled + sessions, PEERS: peers}
    compared = {reference: rows for reference, rows in both.items() if rows}
    _show(plan, medians, compared)
    precision = _precision([*medians, *pooled, *sessions, *peers])
    console.print(precision)
    content = {
        "title": plan.title,
        "seconds": plan.seconds,
        "rounds": plan.rounds,
        "pooler": [asdict(row) for row in pooled],
        "pooler_session": [asdict(row) for row in sessions],
        "peers": [asdict(row) for row in peers],
        "medians": [asdict(row) for row in medians],
        "measures": [asdict(measure) for measure in measures],
    }
    verdict = f"{quantity(len(medians), 'mesure')}, chacune rapportée à sa référence."
    head = Head(plan.title, writer.now(), None, verdict, topology.settings.cluster_name)
    parts = {part: LABELS.get(part, part) for part in medians[0].cpu}
    values = {"plan": plan, "rows": medians, "parts": parts, "compared": compared}
    values |= {"interval": _interval, "precision": precision}
    path = writer.write(REPORTS, stem, "bench", head, content, **values)
    if topology.several:
        path = pages.keep(path, stem)
    console.print(f"Rapport : reports/{path.name}")

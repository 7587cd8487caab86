"""A run for people: a table, and one page that prints and needs no network; and its JSON."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

from citadelle.base import pages, progress
from citadelle.base.numbers import amount, count, duration, quantity
from citadelle.base.pages import Head
from citadelle.base.progress import console, plain
from citadelle.lab.load import chart
from citadelle.lab.load.load_plan import LIFETIME_SECONDS, LoadPlan
from citadelle.lab.load.result import Result
from citadelle.lab.load.verdict import Writer
from citadelle.model.topology import Topology

ENTRANCES = {
    "pooled": "PgBouncer",
    "pooled_ro": "PgBouncer, lecture seule",
    "rw": "HAProxy, lecture/écriture",
    "ro": "HAProxy, lecture seule",
}
MODES = {"rw": "écritures", "ro": "lectures", "mixed": "écritures et lectures"}


def describe(plan: LoadPlan) -> str:
    """Return what a plan does, in one line."""
    parts = [f"{plan.threads} clients", MODES[plan.mode], f"par {ENTRANCES[plan.service]}"]
    parts.append("connexions gardées (pool)" if plan.kept else "une connexion par requête")
    if plan.kept and plan.lifetime_seconds != LIFETIME_SECONDS:
        parts.append(f"remplacées avant {plan.lifetime_seconds:g} s")
    if plan.rate:
        parts.append(f"{plan.rate:g} requêtes/s, quoi qu'il arrive")
    if plan.pause_seconds:
        parts.append(f"pause de {plan.pause_seconds:g} s")
    if plan.requests:
        parts.append(f"{count(plan.requests)} requêtes au plus")
    parts.append(duration(plan.duration_seconds) if plan.duration_seconds else "jusqu'à Ctrl-C")
    return ", ".join(parts)


def rows(result: Result) -> list[tuple[str, str]]:
    """Return the figures of a run, one per line."""
    verdict = result.verdict
    latencies = (result.p50_ms, result.p99_ms, result.max_ms)
    found = [
        ("Durée", f"{amount(result.duration_seconds)} s"),
        ("Requêtes réussies", f"{count(result.answered)} ({amount(result.per_second)}/s)"),
        ("Latence p50 / p99 / max", " / ".join(map(amount, latencies)) + " ms"),
        ("Erreurs vues par l'application", count(result.error_count)),
    ]
    if result.refusals:
        hidden = sum(refusal.count for refusal in result.refusals)
        found.append(("Connexions refusées, reprises par le pool", count(hidden)))
    if result.unsent:
        found.append(("Requêtes dues, jamais envoyées", count(result.unsent)))
    if result.longest_gap:
        gap = f"{amount(result.longest_gap.seconds)} s (à {amount(result.longest_gap.at)} s)"
        found.append(("Plus longue coupure d'écriture", gap))
    if result.plan.writes:
        doubt = f"{count(verdict.doubt)}, dont présentes {count(verdict.doubt_present)}"
        found += [
            ("Écritures acquittées", count(result.writes)),
            ("Acquittées et perdues", count(verdict.lost)),
            ("Fantômes", count(verdict.phantom)),
            ("Sans réponse (les deux issues sont justes)", doubt),
        ]
    return found


def show(result: Result) -> None:
    """Print the figures, the errors and the problems."""
    grid = progress.table("Charge", "Mesure", "Valeur", numbers=("Valeur",))
    for name, value in rows(result):
        grid.add_row(name, value)
    console.print(grid)
    for error in result.errors:
        text = f"{error.stage}, {error.name} × {count(error.count)} : {error.first_message}"
        console.print(f"[yellow]![/] {plain(text)}")
    if result.mixed:
        result.mixed.show()
    for problem in result.problems():
        console.print(f"[red]✘[/] {plain(problem)}")


def page(result: Result, topology: Topology) -> str:
    """Return the report as one HTML page."""
    nodes = {int(topology.address(node, "pg")): node for node in topology.pg}
    began = datetime.fromisoformat(result.started)
    return pages.render(
        "lab/templates/stress.html.j2",
        Head(
            "charge", began, not result.problems(), verdict(result), topology.settings.cluster_name
        ),
        result=result,
        summary=describe(result.plan),
        rows=rows(result),
        chart=chart.draw(result),
        size=chart,
        writers=[(_name(writer, nodes), writer) for writer in result.verdict.writers],
        since=lambda at: at - began.timestamp(),
    )


def verdict(result: Result) -> str:
    """Return the run's outcome in a sentence."""
    if problems := result.problems():
        return f"{quantity(len(problems), 'constat')}, plus bas."
    if result.plan.writes:
        return "Aucune écriture acquittée perdue, aucune écriture fantôme, aucun seuil dépassé."
    return "Aucun seuil dépassé."


def write(result: Result, topology: Topology, directory: Path, stem: str = "stress") -> None:
    """Write the page and the JSON."""
    pages.write(directory, stem, page(result, topology), result.as_json())


def _name(writer: Writer, nodes: dict[int, str]) -> str:
    return nodes.get(writer.server, "inconnu")

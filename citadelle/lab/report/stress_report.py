"""The report of `invoke stress`: its live progress line, console tables, HTML page and JSON."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

from rich.live import Live
from rich.text import Text

from citadelle.base.numbers import amount, count, duration, quantity
from citadelle.base.pages import Head
from citadelle.base.progress import console
from citadelle.lab.load.load import Load
from citadelle.lab.load.load_plan import LIFETIME_SECONDS, LoadPlan
from citadelle.lab.load.recorder import Snapshot
from citadelle.lab.load.result import MixedReport, Result
from citadelle.lab.report import chart, writer
from citadelle.model.topology import Topology

ENDPOINTS = {
    "pooled": "PgBouncer",
    "pooled_ro": "PgBouncer, lecture seule",
    "rw": "HAProxy, lecture/écriture",
    "ro": "HAProxy, lecture seule",
}
MODES = {"rw": "écritures", "ro": "lectures", "mixed": "écritures et lectures"}

# How often the progress line is refreshed on a terminal, and printed in a log.
TERMINAL_SECONDS = 0.25
LOG_SECONDS = 5.0


def describe(plan: LoadPlan) -> str:
    """Return what a plan does, in one line."""
    parts = [f"{plan.threads} clients", MODES[plan.mode], f"par {ENDPOINTS[plan.service]}"]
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
    """Return the figures of a run as (label, value) pairs."""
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
    console.print(writer.table("Charge", ("Mesure", "Valeur"), ("Valeur",), rows(result)))
    errors = (f"{e.stage}, {e.name} × {count(e.count)} : {e.first_message}" for e in result.errors)
    writer.show_lines(errors, writer.WARNING)
    if result.mixed:
        show_mixed(result.mixed, "Charge mixte")
    writer.show_lines(result.problems())


def show_mixed(mixed: MixedReport, title: str) -> None:
    """Print a row for each kind of client of the mixed workload, then their errors."""
    numbers = ("Terminés", "Erreurs", "Attente max (s)", "Commits perdus")
    cells, errors = [], []
    for c in mixed.clients:
        figures = (
            count(c.completed),
            count(sum(c.errors.values())),
            amount(c.longest_wait_seconds),
        )
        cells.append((c.title, *figures, "–" if c.lost is None else str(c.lost)))
        errors += [f"{c.title}, {name} × {n} : {c.messages[name]}" for name, n in c.errors.items()]
    console.print(writer.table(title, ("Client", *numbers), numbers, cells))
    writer.show_lines(errors, writer.WARNING)
    console.print(mixed.summary())


def verdict(result: Result) -> str:
    """Return the run's outcome in a sentence."""
    if problems := result.problems():
        return f"{quantity(len(problems), 'constat')}, plus bas."
    if result.plan.writes:
        return "Aucune écriture acquittée perdue, aucune écriture fantôme, aucun seuil dépassé."
    return "Aucun seuil dépassé."


def write(result: Result, topology: Topology, folder: Path) -> Path:
    """Write stress.html and stress.json; return the page's path."""
    nodes = {int(topology.address(node, "pg")): node for node in topology.pg}
    began, cluster = datetime.fromisoformat(result.started), topology.settings.cluster_name
    values = {
        "result": result,
        "summary": describe(result.plan),
        "rows": rows(result),
        "chart": chart.timeline(result),
        "size": chart,
        "writers": [(nodes.get(one.server, "inconnu"), one) for one in result.verdict.writers],
        "since": lambda at: at - began.timestamp(),
    }
    head = Head("charge", began, not result.problems(), verdict(result), cluster)
    return writer.write(folder, "stress", "stress", head, result.as_json(), **values)


def show_progress(load: Load) -> None:
    """Show the progress line until the clients have ended; a terminal updates it in place."""
    if not console.is_terminal:
        while not load.wait(LOG_SECONDS):
            console.print(progress_line(load.snapshot()))
        return
    with Live(progress_line(load.snapshot()), console=console, auto_refresh=False) as shown:
        while not load.wait(TERMINAL_SECONDS):
            shown.update(progress_line(load.snapshot()), refresh=True)


def progress_line(seen: Snapshot) -> Text:
    """Return elapsed time, rate and latencies of the last full second, longest gap, errors."""
    text = Text(f"{duration(seen.elapsed)}  ")
    if seen.last:
        latencies = (amount(seen.last.p50_ms), amount(seen.last.p99_ms))
        text.append(f"{count(seen.last.answered)} req/s  p50/p99 {'/'.join(latencies)} ms  ")
    if seen.gap_seconds is not None:
        text.append(f"coupure max {amount(seen.gap_seconds)} s  ")
    errors = ", ".join(f"{e.stage} {e.name} × {count(e.count)}" for e in seen.errors)
    return text.append(errors or "aucune erreur", style="red" if errors else "green")

"""Print the end of a verification, and write reports/verify.html."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path

from citadelle.base import pages, progress
from citadelle.base.numbers import duration, quantity
from citadelle.base.pages import Head
from citadelle.base.progress import console, plain
from citadelle.lab.verify.results import CLUSTER, Result

# The last lines of each failure that are repeated at the end; the report has them all.
FAILURE_LINES = 25
# The name of each failed test, with pytest's explanation.
Failures = list[tuple[str, str]]


def write(folder: Path, stages: Sequence[Result], failures: Failures, remark: str) -> Path:
    """Write the page and its JSON, and return the page's path."""
    broken = [stage.name for stage in stages if stage.problem and not stage.left_out]
    left_out = [stage.name for stage in stages if stage.left_out]
    sentences = []
    if broken:
        sentences.append(f"En échec : {', '.join(broken)}.")
    if left_out:
        sentences.append(f"Vérification incomplète, sans {', '.join(left_out)}.")
    seconds = duration(sum(stage.seconds for stage in stages))
    head = Head(
        title="vérification",
        date=datetime.now(UTC),
        kept=not sentences,
        verdict=" ".join(sentences)
        or f"{quantity(len(stages), 'étape')}, toutes réussies en {seconds}.",
    )
    coverage = [*_coverage(stages, remark)]
    template = "lab/templates/verify.html.j2"
    page = pages.render(template, head, stages=stages, failures=failures, coverage=coverage)
    return pages.write(folder, "verify", page, [asdict(stage) for stage in stages])


def show(page: Path, stages: Sequence[Result], failures: Failures, remark: str) -> None:
    """Print the table of the stages, the failures, and what was examined or left out."""
    numbers = ("Réussis", "Échoués", "Sautés", "Durée (s)")
    grid = progress.table("Vérification", "Étape", "Résultat", *numbers, numbers=numbers)
    ran = [stage for stage in stages if not stage.left_out]
    for s in ran:
        verdict = f"[red]✘ {plain(s.problem)}[/]" if s.problem else "[green]✔[/]"
        verdict += " (déjà réussie)" if s.resumed else ""
        counts = (str(s.passed), str(s.failed), str(s.skipped))
        grid.add_row(s.name, verdict, *counts, f"{s.seconds:.0f}")
    console.print(grid)
    console.print(f"Durée : {duration(sum(s.seconds for s in ran))}. Rapport : {page}")
    for name, text in failures:
        said = [line for line in text.splitlines() if line.startswith("E ")] or text.splitlines()
        console.print(f"[red]✘[/] {plain(name)}", soft_wrap=True)
        console.print(plain("\n".join(said[-FAILURE_LINES:])), soft_wrap=True)
    for s in (s for s in ran if s.problem):
        console.print(f"[red]✘[/] Étape {s.name} : {plain(s.problem)}", soft_wrap=True)
    for line in _coverage(stages, remark):
        console.print(plain(line), soft_wrap=True)
    console.print(
        f"{sum(s.passed for s in ran)} passed, {sum(s.failed for s in ran)} failed, "
        f"{sum(s.skipped for s in ran)} skipped"
    )


def _coverage(stages: Sequence[Result], remark: str) -> Iterator[str]:
    """Yield, in French, which cluster each stage examined, and which stages did not run."""
    if remark:
        yield remark
    ran = (s for s in stages if s.name != CLUSTER and not s.left_out)
    examined = ((s.cluster, s.name) for s in ran if s.cluster)
    for cluster, names in _grouped(examined).items():
        yield f"Sur le {cluster} : {', '.join(names)}."
    for reason, names in _grouped((s.problem, s.name) for s in stages if s.left_out).items():
        yield f"Vérification incomplète, sans {', '.join(names)} : {reason}."


def _grouped(pairs: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    groups: dict[str, list[str]] = {}
    for key, name in pairs:
        groups.setdefault(key, []).append(name)
    return groups

"""What can be proven, in one run (`nox -s verify`): the heart of it, or everything.

Uses this checkout's cluster if it is running, and leaves it; otherwise brings up one of its own
beside whatever runs, and removes it afterwards. Goes on past a failing stage.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path
from xml.etree import ElementTree

from citadelle.apply import lifecycle
from citadelle.base import pages, progress
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import duration, quantity
from citadelle.base.pages import REPORTS, Head
from citadelle.base.progress import console, plain
from citadelle.base.workspace import DISPOSABLE_VARIABLE, HOME_VARIABLE, ROOT, Home
from citadelle.base.workspace import home as current_home
from citadelle.deploy import containers
from citadelle.model import env_file
from citadelle.model.cluster import Cluster
from citadelle.prove import sandbox, selection
from citadelle.prove.selection import STAGES, WITHOUT_TESTS, Selection

# Of each failure, so many lines are repeated at the end; the report has all of it.
FAILURE_LINES = 25


@dataclass(frozen=True)
class Stage:
    """How one stage ended; ``problem`` is empty when it passed."""

    name: str
    seconds: float
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    problem: str = ""


def main(argv: list[str]) -> int:
    """Run the stages that ``argv`` selects; return 1 when anything failed."""
    try:
        wanted = selection.select(argv)
    except CitadelleError as error:
        console.print(plain(str(error)))
        return 2
    console.print(f"Étapes : {', '.join(wanted.markers)}.")
    stages = [_run(name, {}, wanted) for name in wanted.static]
    stages += _cluster_stages(wanted)
    stages += [_run(name, {}, wanted) for name in wanted.apart]
    for name, reason in wanted.impossible.items():
        console.print(f"[yellow]⚠[/] Sans l'étape {name} : elle demande {reason}.")
    _report(stages)
    return 1 if any(stage.problem for stage in stages) else 0


def _cluster_stages(wanted: Selection) -> list[Stage]:
    """Run the stages that share one cluster."""
    if not wanted.shared:
        return []
    stages: list[Stage] = []
    start = time.monotonic()
    try:
        with _cluster(wanted) as environment:
            stages.append(Stage("cluster", time.monotonic() - start))
            for name in wanted.shared:
                stages.append(_run(name, environment, wanted))
            start = time.monotonic()  # only the removal is left: what the stages showed stays
    except CitadelleError as error:
        console.print(f"[red]✘[/] {error}")
        stages.append(Stage("cluster", time.monotonic() - start, problem=str(error)))
    return stages


@contextmanager
def _cluster(wanted: Selection) -> Iterator[dict[str, str]]:
    """Yield what leads the tests to a running cluster: this checkout's, or one to break."""
    mine = current_home()
    if not wanted.sandbox_only and _running(mine):
        found = env_file.load(mine.env_file)
        if found.pooling == "souple":
            console.print(f"Cluster en marche : « {found.cluster_name} ».")
            yield {HOME_VARIABLE: str(mine.path)}
            return
        console.print("POOLING=strict ferme 5000 et 5001 aux tests : le cluster reste à l'écart.")
    # A drill writes for longer than archives may be late.
    cluster = sandbox.prepare("verify", BACKUP_ARCHIVE_SECONDS="20")
    console.print(f"Cluster à part : « {cluster.name} ».")
    try:
        lifecycle.up(cluster)
        yield {HOME_VARIABLE: str(cluster.home.path), DISPOSABLE_VARIABLE: "1"}
    finally:
        sandbox.remove(cluster.home)


def _running(place: Home) -> bool:
    """Tell whether this checkout's own cluster runs: same name, same authority."""
    if not place.env_file.is_file() or not (place.pki / "server" / "ca.crt").is_file():
        return False
    try:
        containers.require_running(Cluster.load(place))
    except CitadelleError:
        return False
    return True


def _run(name: str, environment: dict[str, str], wanted: Selection) -> Stage:
    console.rule(name)
    start = time.monotonic()
    argv = [sys.executable, "-m", "nox", "--session", name]
    junit = _junit(name)
    if name not in WITHOUT_TESTS:
        junit.unlink(missing_ok=True)
        argv += ["--", f"--junitxml={junit}"]
        if (marker := wanted.markers[name]) is not None:
            argv += ["-m", marker]
    code = subprocess.run(  # our own interpreter and session names
        argv, cwd=ROOT, env={**os.environ, **environment}, check=False
    ).returncode
    seconds = time.monotonic() - start
    problem = f"code {code}" if code else ""
    if name in WITHOUT_TESTS:
        return Stage(name, seconds, problem=problem)
    return _counted(name, seconds, junit, problem)


def _junit(name: str) -> Path:
    return REPORTS / "junit" / f"{name}.xml"


def _counted(name: str, seconds: float, junit: Path, problem: str) -> Stage:
    """Return the stage with what JUnit counted; a stage that ran no test has failed."""
    if not junit.is_file():
        return Stage(name, seconds, problem=problem or "aucun résultat")
    suite = ElementTree.parse(junit).getroot().find("testsuite")  # noqa: S314  # pytest's own file
    count = (
        {key: int(suite.get(key, 0)) for key in ("tests", "failures", "errors", "skipped")}
        if suite is not None
        else {}
    )
    failed = count.get("failures", 0) + count.get("errors", 0)
    passed = count.get("tests", 0) - failed - count.get("skipped", 0)
    if not passed and not problem:
        problem = "aucun test n'a tourné"
    return Stage(name, seconds, passed, failed, count.get("skipped", 0), problem)


def _report(stages: list[Stage]) -> None:
    numbers = ("Réussis", "Échoués", "Sautés", "Durée (s)")
    grid = progress.table("Vérification", "Étape", "Résultat", *numbers, numbers=numbers)
    for s in stages:
        verdict = f"[red]✘ {plain(s.problem)}[/]" if s.problem else "[green]✔[/]"
        counts = (str(s.passed), str(s.failed), str(s.skipped))
        grid.add_row(s.name, verdict, *counts, f"{s.seconds:.0f}")
    console.print(grid)
    _write(stages)
    total = duration(sum(s.seconds for s in stages))
    console.print(f"Durée : {total}. Rapport : {(REPORTS / 'verify.html').relative_to(ROOT)}")
    for name, text in _failures(stages):
        said = [line for line in text.splitlines() if line.startswith("E ")] or text.splitlines()
        console.print(f"[red]✘[/] {plain(name)}", soft_wrap=True)
        console.print(plain("\n".join(said[-FAILURE_LINES:])), soft_wrap=True)
    for s in (s for s in stages if s.problem):
        console.print(f"[red]✘[/] Étape {s.name} : {plain(s.problem)}", soft_wrap=True)
    console.print(f"{sum(s.passed for s in stages)} passed, {sum(s.failed for s in stages)} failed")


def _write(stages: list[Stage]) -> None:
    failures = list(_failures(stages))
    broken = [stage.name for stage in stages if stage.problem]
    seconds = sum(stage.seconds for stage in stages)
    head = Head(
        title="vérification",
        date=datetime.now(UTC),
        kept=not broken,
        verdict=f"En échec : {', '.join(broken)}."
        if broken
        else f"{quantity(len(stages), 'étape')}, toutes réussies en {duration(seconds)}.",
    )
    template = "prove/templates/verify.html.j2"
    page = pages.render(template, head, stages=stages, failures=failures)
    pages.write(REPORTS, "verify", page, [asdict(stage) for stage in stages])


def _failures(stages: list[Stage]) -> Iterator[tuple[str, str]]:
    """Yield each failed test of these stages and what pytest said; other runs left files too."""
    ran = [stage.name for stage in stages if stage.name in {*STAGES} - {*WITHOUT_TESTS}]
    for junit in (path for name in ran if (path := _junit(name)).is_file()):
        for case in ElementTree.parse(junit).getroot().iter("testcase"):  # noqa: S314  # our own
            for kind in ("failure", "error"):
                for found in case.findall(kind):
                    yield f"{case.get('classname')}.{case.get('name')}", found.text or ""


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

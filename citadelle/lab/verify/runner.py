"""What can be proven, in one run (`nox -s verify`): the heart of it, or everything.

Uses this checkout's cluster if it is running, and leaves it; otherwise brings up one of its own
beside whatever runs, and removes it afterwards. Goes on past a failing stage.
"""

from __future__ import annotations

import os
import secrets
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from xml.etree import ElementTree

from citadelle.apply import bootstrap
from citadelle.base import files, pages, progress
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import duration, quantity
from citadelle.base.pages import REPORTS, Head
from citadelle.base.progress import console, plain
from citadelle.base.workspace import DISPOSABLE_VARIABLE, HOME_VARIABLE, ROOT, Home
from citadelle.base.workspace import home as current_home
from citadelle.clients import engine
from citadelle.deploy import containers, images
from citadelle.lab import sandbox
from citadelle.lab.verify import results, selection, watchdog
from citadelle.lab.verify.results import Results, Stage
from citadelle.lab.verify.selection import STAGES, WITHOUT_TESTS, Selection
from citadelle.model.cluster import Cluster
from citadelle.model.env import env_file

# Of each failure, so many lines are repeated at the end; the report has all of it.
FAILURE_LINES = 25
# Of each container's log, when a stage hangs.
LOG_LINES = 500


def main(argv: list[str]) -> int:
    """Run the stages that ``argv`` selects; return 1 when anything failed."""
    try:
        wanted = selection.select(argv)
    except CitadelleError as error:
        console.print(plain(str(error)))
        return 2
    kept = Results(REPORTS)
    console.print(f"Sources : {kept.tree}. Étapes : {', '.join(wanted.markers)}.")
    try:
        stages = [_stage(name, {}, wanted, kept) for name in wanted.static]
        stages += _cluster_stages(wanted, kept)
        stages += [_stage(name, {}, wanted, kept) for name in wanted.apart]
    except KeyboardInterrupt:
        console.print("Interrompu ; avec --resume, la même commande reprend à cette étape.")
        return 130
    for name, reason in wanted.impossible.items():
        console.print(f"[yellow]⚠[/] Sans l'étape {name} : elle demande {reason}.")
    _report(stages)
    return 1 if any(stage.problem for stage in stages) else 0


def _cluster_stages(wanted: Selection, kept: Results) -> list[Stage]:
    """Run the stages that share one cluster."""
    earlier = [*filter(None, (_earlier(name, wanted, kept) for name in wanted.shared))]
    if len(earlier) == len(wanted.shared):
        return earlier
    stages: list[Stage] = []
    start = time.monotonic()
    try:
        with _cluster(wanted) as environment:
            stages.append(Stage("cluster", time.monotonic() - start))
            for name in wanted.shared:
                stages.append(_stage(name, environment, wanted, kept))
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
        bootstrap.up(cluster)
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


def _scope(name: str, wanted: Selection) -> str:
    """Return what, beside the sources, decides which tests run and on which images."""
    words = (wanted.markers[name], os.environ.get("PYTEST_ADDOPTS"), images.current_edition())
    return " ; ".join(filter(None, words))


def _earlier(name: str, wanted: Selection, kept: Results) -> Stage | None:
    """Return a pass that still holds; never for the operator's cluster, which changes by itself."""
    found = kept.passed(name, _scope(name, wanted)) if wanted.resume else None
    if found and name in wanted.shared and not wanted.sandbox_only and _running(current_home()):
        return None
    return found


def _stage(name: str, environment: dict[str, str], wanted: Selection, kept: Results) -> Stage:
    """Run a stage and keep its result, unless it has passed and the run resumes."""
    if earlier := _earlier(name, wanted, kept):
        return earlier
    kept.keep(Stage(name, 0, problem="inachevée"), _scope(name, wanted))
    unchanged = results.tree() == kept.tree
    stage = _run(name, environment, wanted, kept.folder / f"{name}.log")
    if unchanged and results.tree() == kept.tree:
        kept.keep(stage, _scope(name, wanted))
    else:
        console.print("[yellow]⚠[/] Les sources ont changé : --resume refera cette étape.")
    console.print(f"Étape {name} : {plain(stage.problem) or 'réussie'} ({duration(stage.seconds)})")
    return stage


def _save_logs(environment: dict[str, str], path: Path) -> None:
    """Write the end of each log of the clusters that a stage may have used."""
    said = []
    try:
        own = sandbox.made_by(environment[sandbox.RUN_VARIABLE])
        names = {name for found in own.values() for name in found}
        if place := environment.get(HOME_VARIABLE):
            names.update(engine.names("container", cluster=Cluster.load(Home(Path(place))).name))
        for name in sorted(names):
            said += [f"==> {name} <==", engine.logs(name, lines=LOG_LINES)]
    except CitadelleError as error:
        said.append(str(error))
    files.replace(path, "\n".join(said or ["Aucun conteneur sur ce moteur."]).encode(), 0o600)


def _run(name: str, environment: dict[str, str], wanted: Selection, logs: Path) -> Stage:
    console.rule(name)
    start = time.monotonic()
    argv = [sys.executable, "-m", "nox", "--session", name]
    junit = _junit(name)
    if name not in WITHOUT_TESTS:
        junit.unlink(missing_ok=True)
        argv += ["--", f"--junitxml={junit}"]
        if (marker := wanted.markers[name]) is not None:
            argv += ["-m", marker]
    environment = environment | {sandbox.RUN_VARIABLE: secrets.token_hex(8)}
    silence = 60 * wanted.silent_minutes
    code = watchdog.run(argv, environment, silence, lambda: _save_logs(environment, logs))
    seconds = time.monotonic() - start
    problem = f"code {code}" if code else ""
    if code is None:
        with suppress(CitadelleError):  # its fixtures may have been killed before they did
            for place in sandbox.made_by(environment[sandbox.RUN_VARIABLE]):
                sandbox.remove(place)
        problem = f"bloquée depuis {duration(silence)}, arrêtée ; voir {logs.relative_to(ROOT)}"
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
        verdict += " (déjà réussie)" if s.resumed else ""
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
    template = "lab/templates/verify.html.j2"
    page = pages.render(template, head, stages=stages, failures=failures)
    pages.write(REPORTS, "verify", page, [asdict(stage) for stage in stages])


def _failures(stages: list[Stage]) -> Iterator[tuple[str, str]]:
    """Yield each failed test of these stages and what pytest said; other runs left files too."""
    ran = [
        stage.name
        for stage in stages
        if stage.problem and stage.name in {*STAGES} - {*WITHOUT_TESTS}
    ]
    for junit in (path for name in ran if (path := _junit(name)).is_file()):
        for case in ElementTree.parse(junit).getroot().iter("testcase"):  # noqa: S314  # our own
            for kind in ("failure", "error"):
                for found in case.findall(kind):
                    yield f"{case.get('classname')}.{case.get('name')}", found.text or ""


if __name__ == "__main__":
    # A background job ignores SIGINT, and so would the stages that it ends.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    sys.exit(main(sys.argv[1:]))

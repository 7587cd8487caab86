"""Run the stages of `nox -s verify`, going on after a failure, and write the report.

The harmless tests use this checkout's cluster if it is running, and leave it as they found it. All
the others get a sandbox beside whatever else runs, which is removed afterwards.
"""

from __future__ import annotations

import compileall
import json
import os
import secrets
import shutil
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from xml.etree import ElementTree

from citadelle.apply import bootstrap
from citadelle.base import pages, progress
from citadelle.base.call_log import ignoring
from citadelle.base.environment import prepare as prepare_environment
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import duration, quantity
from citadelle.base.pages import REPORTS, Head
from citadelle.base.progress import console, plain, warn
from citadelle.base.workspace import DISPOSABLE_VARIABLE, HOME_VARIABLE, PACKAGE, SITE, Home
from citadelle.base.workspace import home as current_home
from citadelle.deploy import containers, images
from citadelle.lab import sandbox
from citadelle.lab.verify import selection, watchdog
from citadelle.lab.verify.results import MODULES_VARIABLE, Result, Results
from citadelle.lab.verify.selection import Run, Selection
from citadelle.lab.verify.stages import SEQUENTIAL, STATIC, WITHOUT_TESTS, Sources
from citadelle.model.cluster import Cluster
from citadelle.model.env import env_file

# The last lines of each failure that are repeated at the end; the report has them all.
FAILURE_LINES = 25
# The name of each failed test, with pytest's explanation.
Failures = list[tuple[str, str]]


def main(argv: list[str]) -> int:
    """Run the stages that ``argv`` selects; return 1 when anything failed."""
    try:
        wanted = selection.select(argv)
    except CitadelleError as error:
        console.print(plain(str(error)))
        return 2
    if wanted.unlisted:
        paths = plain(", ".join(wanted.unlisted))
        console.print(f"Ces fichiers concernent toutes les étapes : {paths}.", soft_wrap=True)
    console.print(f"Étapes : {', '.join(map(str, wanted.runs))}.", soft_wrap=True)
    console.print(
        f"Soit {quantity(len(wanted.runs), 'étape')}, en {wanted.minutes} min environ sur deux "
        "cœurs, sans la construction des images."
    )
    verification = Verification(wanted)
    try:
        stages = [] if wanted.dry_run else verification.run()
    except KeyboardInterrupt:
        console.print("Interrompu ; avec --resume, la même commande reprend à cette étape.")
        return 130
    for name, reason in wanted.impossible.items():
        warn(f"Sans l'étape {name} : elle demande {reason}.")
    if not wanted.dry_run:
        _report(stages, verification.failures)
    return 1 if any(stage.problem for stage in stages) else 0


@dataclass
class Verification:
    """One verification, and the tests that have failed so far."""

    wanted: Selection
    failures: Failures = field(default_factory=list)
    # The digest of the product from which the shared cluster was made.
    shared_product: str = ""

    def run(self) -> list[Result]:
        """Run every stage, and return the results."""
        # The tests run hundreds of commands; under PYTHONDONTWRITEBYTECODE, each would compile
        # the package again.
        compileall.compile_dir(PACKAGE, quiet=2)
        stages = [self._stage(run, {}) for run in self.wanted.static]
        stages += self._shared_stages()
        return stages + [self._stage(run, {}) for run in self.wanted.apart]

    def _shared_stages(self) -> list[Result]:
        """Run the stages that share one cluster; start none if they have all passed."""
        sources = Sources()
        earlier = [*filter(None, (self._earlier(run, sources) for run in self.wanted.shared))]
        if len(earlier) == len(self.wanted.shared):
            return earlier
        self.shared_product = sources.product_key()
        mine = current_home()
        if self.wanted.sandbox_only or not _accepts_tests(mine):
            return self._on_cluster(None, self.wanted.shared)
        harmless, others = selection.split(self.wanted.shared)
        return self._on_cluster(mine, harmless) + self._on_cluster(None, others)

    def _on_cluster(self, place: Home | None, runs: Sequence[Run]) -> list[Result]:
        """Run stages on the running cluster of a home, or else on a new sandbox."""
        if not runs:
            return []
        stages: list[Result] = []
        start = time.monotonic()
        try:
            with _cluster(place, quick=self.wanted.is_quick) as environment:
                stages.append(Result("cluster", time.monotonic() - start))
                for run in runs:
                    stages.append(self._stage(run, environment))
                start = time.monotonic()  # a failure from now on is that of the removal
        except CitadelleError as error:
            console.print(f"[red]✘[/] {error}")
            stages.append(Result("cluster", time.monotonic() - start, problem=str(error)))
        return stages

    def _resumes(self, run: Run) -> bool:
        """Tell whether earlier passes count; they never do for the operator's own cluster."""
        if not self.wanted.resume or run.disposable is not None:
            return False
        may_be_operators = run in self.wanted.shared and not self.wanted.sandbox_only
        return not (may_be_operators and _running(current_home()))

    def _earlier(self, run: Run, sources: Sources) -> Result | None:
        """Return the result of a stage that has nothing left to run."""
        if not self._resumes(run):
            return None
        if not (keys := _module_keys(run, sources)):
            return _results(run).passed(run.stage, sources.stage_key(run.stage))
        passed = [*_passed_modules(run, keys).values()]
        whole = len(passed) == len(keys)
        total = _added(Result(str(run), 0, resumed=True), passed)
        return total if whole and total.passed else None

    def _stage(self, run: Run, environment: dict[str, str]) -> Result:
        """Run what is left of a stage, and keep its result."""
        sources = Sources()
        results = _results(run)
        if earlier := self._earlier(run, sources):
            return earlier
        key = sources.stage_key(run.stage)
        keys = _module_keys(run, sources)
        passed = _passed_modules(run, keys) if self._resumes(run) else {}
        left = {module: keys[module] for module in keys if module not in passed}
        if keys:
            first = [module for module in left if self.wanted.resume and results.failed(module)]
            plan = {"folder": str(results.folder), "keys": left, "first": first}
            environment = environment | {MODULES_VARIABLE: json.dumps(plan)}
        results.forget_passes(left or [run.stage])
        try:
            result = _added(self._session(run, environment), [*passed.values()])
        finally:  # also after Ctrl-C, since the modules have written their results already
            now = Sources()
            stale = run in self.wanted.shared and now.product_key() != self.shared_product
            if changed := stale or now.stage_key(run.stage) != key:
                warn("Les sources ont changé : --resume refera cette étape.")
                results.forget_passes(left)
        result = _judged(run, result)
        if not (keys or changed):
            results.keep(result, key)
        elif result.problem and not any(map(results.failed, left)):
            results.forget_passes(left)  # no module is to blame, so none counts as passed
        verdict = plain(result.problem) or "réussie"
        console.print(f"Étape {run} : {verdict} ({duration(result.seconds)})")
        return result

    def _session(self, run: Run, environment: dict[str, str]) -> Result:
        """Run the Nox session of a stage; keep the logs of its clusters if it fails."""
        console.rule(str(run))
        start = time.monotonic()
        junit = _junit(run)
        logs = _logs(run.stage)
        logs = logs.with_name(f"{logs.name}-modules") if run.modules else logs
        logs = logs.with_name(f"{logs.name}-a-part") if run.disposable else logs
        shutil.rmtree(logs, ignore_errors=True)
        argv = [sys.executable, "-m", "nox", "--session", run.stage]
        if run.stage not in WITHOUT_TESTS:
            junit.unlink(missing_ok=True)
            argv += ["--", f"--junitxml={junit}", "-p", "tests.stage_plugin"]
            argv += run.options
        mark = secrets.token_hex(8)
        environment = environment | {sandbox.RUN_VARIABLE: mark, sandbox.LOGS_VARIABLE: str(logs)}
        silence = 60 * self.wanted.silent_minutes

        def save_logs() -> None:
            sandbox.save_logs(sandbox.used_by(environment), logs / "blocage.log")

        code = watchdog.run(argv, environment, silence, save_logs)
        problem = f"code {code}" if code else ""
        if code is None:
            with ignoring(CitadelleError):  # its fixtures may have been killed before they did
                for place in sandbox.made_by(mark):
                    sandbox.remove(place)
            problem = f"bloquée depuis {duration(silence)}, arrêtée"
        if not problem:
            shutil.rmtree(logs, ignore_errors=True)
        elif logs.is_dir():
            problem += f" ; voir {logs.relative_to(SITE)}"
        result = Result(str(run), time.monotonic() - start, problem=problem)
        if run.stage in WITHOUT_TESTS:
            return result
        self.failures += _failures(junit)
        return _counted(result, junit)


@contextmanager
def _cluster(place: Home | None, *, quick: bool) -> Iterator[dict[str, str]]:
    """Yield the variables that lead the tests to a home's running cluster, or to a sandbox."""
    if place:
        console.print(f"Cluster en marche : « {env_file.load(place.env_file).cluster_name} ».")
        yield {HOME_VARIABLE: str(place.path), DISPOSABLE_VARIABLE: ""}
        return
    # The quick tests run in a new site's replication mode.
    mode = {"REMOTE_REPLICATION": "secours"} if quick else {}
    # A restore drill has to write for longer than this delay.
    cluster = sandbox.prepare("verify", BACKUP_ARCHIVE_SECONDS="20", **mode)
    console.print(f"Cluster à part : « {cluster.name} ».")
    try:
        bootstrap.up(cluster)
        yield {HOME_VARIABLE: str(cluster.home.path), DISPOSABLE_VARIABLE: "1"}
    except CitadelleError:
        sandbox.save_logs([cluster.home], _logs("cluster") / "demarrage.log")
        raise
    finally:
        sandbox.remove(cluster.home)


def _accepts_tests(place: Home) -> bool:
    """Tell whether the harmless tests can use this checkout's own cluster."""
    if not _running(place):
        return False
    if env_file.load(place.env_file).pooling != "souple":
        console.print("POOLING=strict ferme 5000 et 5001 aux tests : le cluster reste à l'écart.")
        return False
    return True


def _running(place: Home) -> bool:
    """Tell whether this checkout's own cluster runs: same name, same authority."""
    if place.keyring.exists():  # the tests read keys as plain files, so they need a sandbox
        return False
    if not place.env_file.is_file() or not (place.pki / "server" / "ca.crt").is_file():
        return False
    try:
        containers.require_running(Cluster.load(place))
    except CitadelleError:
        return False
    return True


def _results(run: Run) -> Results:
    """Return the results of a stage, apart for each choice of tests and each edition of images."""
    part = None if run.disposable is None else f"disposable={run.disposable}"
    scope = (run.marker, part, os.environ.get("PYTEST_ADDOPTS"), images.current_edition())
    return Results.of(REPORTS, run.stage, " ; ".join(filter(None, scope)))


def _module_keys(run: Run, sources: Sources) -> dict[str, str]:
    """Return the digest of each module's inputs; nothing for a stage that only runs whole."""
    if run.stage in (*STATIC, *SEQUENTIAL):
        return {}
    modules = run.modules or sources.modules(run.stage)
    return {module: sources.module_key(run.stage, module) for module in modules}


def _passed_modules(run: Run, keys: dict[str, str]) -> dict[str, Result]:
    results = _results(run)
    return {name: found for name, key in keys.items() if (found := results.passed(name, key))}


def _added(result: Result, modules: list[Result]) -> Result:
    """Return a result with the counts and durations of modules that had passed earlier."""
    return replace(
        result,
        seconds=result.seconds + sum(module.seconds for module in modules),
        passed=result.passed + sum(module.passed for module in modules),
        skipped=result.skipped + sum(module.skipped for module in modules),
    )


def _judged(run: Run, result: Result) -> Result:
    """Fail a stage that ran no test; a few chosen modules may have only variants."""
    if result.passed or result.problem or run.stage in WITHOUT_TESTS:
        return result
    if run.disposable and not result.skipped:  # the stage has no such test at this level
        return result
    if not run.modules:
        return replace(result, problem="aucun test n'a tourné")
    advice = f"« nox -s {run.stage} -- -m variant » joue les variantes"
    warn(f"Aucun test de {run} n'a tourné : {advice}.")
    return result


def _junit(run: Run) -> Path:
    suffix = "-a-part" if run.disposable else ""
    return REPORTS / "junit" / f"{run.stage}{suffix}.xml"


def _logs(stage: str) -> Path:
    return REPORTS / "verify" / stage / "journaux"


def _counted(result: Result, junit: Path) -> Result:
    """Return a result with the counts of a JUnit file; without that file, the stage has failed."""
    if not junit.is_file():
        return replace(result, problem=result.problem or "aucun résultat")
    suite = ElementTree.parse(junit).getroot().find("testsuite")  # noqa: S314  # pytest's own file
    counts = {} if suite is None else suite.attrib
    tests, failures, errors, skipped = (
        int(counts.get(key, 0)) for key in ("tests", "failures", "errors", "skipped")
    )
    failed = failures + errors
    return replace(result, passed=tests - failed - skipped, failed=failed, skipped=skipped)


def _failures(junit: Path) -> Iterator[tuple[str, str]]:
    """Yield each failed test of a JUnit file, with pytest's explanation."""
    if not junit.is_file():
        return
    for case in ElementTree.parse(junit).getroot().iter("testcase"):  # noqa: S314  # our own
        for found in (*case.findall("failure"), *case.findall("error")):
            yield f"{case.get('classname')}.{case.get('name')}", found.text or ""


def _report(stages: list[Result], failures: Failures) -> None:
    numbers = ("Réussis", "Échoués", "Sautés", "Durée (s)")
    grid = progress.table("Vérification", "Étape", "Résultat", *numbers, numbers=numbers)
    for s in stages:
        verdict = f"[red]✘ {plain(s.problem)}[/]" if s.problem else "[green]✔[/]"
        verdict += " (déjà réussie)" if s.resumed else ""
        counts = (str(s.passed), str(s.failed), str(s.skipped))
        grid.add_row(s.name, verdict, *counts, f"{s.seconds:.0f}")
    console.print(grid)
    _write(stages, failures)
    total = duration(sum(s.seconds for s in stages))
    console.print(f"Durée : {total}. Rapport : {(REPORTS / 'verify.html').relative_to(SITE)}")
    for name, text in failures:
        said = [line for line in text.splitlines() if line.startswith("E ")] or text.splitlines()
        console.print(f"[red]✘[/] {plain(name)}", soft_wrap=True)
        console.print(plain("\n".join(said[-FAILURE_LINES:])), soft_wrap=True)
    for s in (s for s in stages if s.problem):
        console.print(f"[red]✘[/] Étape {s.name} : {plain(s.problem)}", soft_wrap=True)
    console.print(f"{sum(s.passed for s in stages)} passed, {sum(s.failed for s in stages)} failed")


def _write(stages: list[Result], failures: Failures) -> None:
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


if __name__ == "__main__":
    # A background job ignores SIGINT, and so would the stages that it ends.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    prepare_environment()
    sys.exit(main(sys.argv[1:]))

"""Run the stages of `nox -s verify`, going on after a failure, and write the report.

If a cluster was deployed from this folder, it must be sound, and the harmless tests examine it and
leave it as they found it. All the others get a sandbox, which is removed afterwards.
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
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from xml.etree import ElementTree

from citadelle.base.call_log import ignoring
from citadelle.base.environment import prepare as prepare_environment
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import duration, quantity
from citadelle.base.pages import REPORTS
from citadelle.base.progress import console, plain, warn
from citadelle.base.workspace import DISPOSABLE_VARIABLE, HOME_VARIABLE, PACKAGE, SITE
from citadelle.base.workspace import home as current_home
from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.lab import sandbox
from citadelle.lab.verify import own_cluster, report, selection, watchdog
from citadelle.lab.verify.report import Failures
from citadelle.lab.verify.results import CLUSTER, MODULES_VARIABLE, Result, Results
from citadelle.lab.verify.selection import Run, Selection
from citadelle.lab.verify.stages import ORDERED, SEQUENTIAL, STATIC, WITHOUT_TESTS, Sources
from citadelle.model.cluster import Cluster

SANDBOX = "cluster à part"
# The files of a stage end in one of these, by the part of its tests that ran (`Run.disposable`).
SUFFIXES = {None: "", True: "-a-part", False: "-en-service"}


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
    if wanted.dry_run:
        for name, need in wanted.impossible.items():
            warn(f"Sans l'étape {name} : elle demande {need}.")
        return 0
    verification = Verification(wanted)
    try:
        stages = verification.run()
    except KeyboardInterrupt:
        console.print("Interrompu ; avec --resume, la même commande reprend à cette étape.")
        return 130
    for name, need in wanted.impossible.items():
        stages += _left_out([name], f"il faut {need}")
    page = report.write(REPORTS, stages, verification.failures, verification.remark)
    report.show(page.relative_to(SITE), stages, verification.failures, verification.remark)
    return 1 if any(stage.problem for stage in stages) else 0


@dataclass
class Verification:
    """One verification, and the tests that have failed so far."""

    wanted: Selection
    failures: Failures = field(default_factory=list)
    # The digest of the product from which the shared cluster was made.
    shared_product: str = ""
    # Why the folder's own cluster is not examined, in French.
    remark: str = ""

    def run(self) -> list[Result]:
        """Run every stage and return the results; run none if the folder's cluster is not sound."""
        start = time.monotonic()
        try:
            own = self._own_cluster()
        except CitadelleError as error:
            seconds = time.monotonic() - start
            self.remark = f"Pour ne tester que Citadelle, ajoutez « -- {selection.SANDBOX} »."
            failed = Result(CLUSTER, seconds, problem=str(error), cluster="cluster de ce dossier")
            return [failed, *_left_out(self.wanted.runs, "le cluster de ce dossier est en échec")]
        seconds = time.monotonic() - start
        # The tests run hundreds of commands; under PYTHONDONTWRITEBYTECODE, each would compile
        # the package again.
        compileall.compile_dir(PACKAGE, quiet=2)
        stages = [self._stage(run, {}) for run in self.wanted.static]
        sandboxed = self.wanted.shared
        if own:
            harmless, sandboxed = selection.split(self.wanted)
            found = [Result(CLUSTER, seconds), *self._on_own_cluster(own, harmless)]
            stages += _examining(f"cluster « {own.name} » de ce dossier", found)
        stages += _examining(SANDBOX, self._on_sandbox(sandboxed))
        return stages + _examining(SANDBOX, [self._stage(run, {}) for run in self.wanted.apart])

    def _own_cluster(self) -> Cluster | None:
        """Return the folder's cluster if it is to be examined; raise CitadelleError if unsound."""
        if not (self.wanted.shared or self.wanted.apart):
            return None
        if self.wanted.sandbox_only:
            self.remark = f"Avec {selection.SANDBOX}, le cluster de ce dossier n'est pas examiné."
            return None
        if not own_cluster.is_deployed(current_home()):
            self.remark = "Aucun cluster n'est déployé depuis ce dossier."
            return None
        return own_cluster.load_sound(current_home())

    def _on_own_cluster(self, cluster: Cluster, runs: Sequence[Run]) -> list[Result]:
        console.print(f"Cluster de ce dossier : « {cluster.name} ».")
        environment = {HOME_VARIABLE: str(cluster.home.path), DISPOSABLE_VARIABLE: ""}
        with own_cluster.secrets_opened(cluster.home) as identity:
            return [self._stage(run, environment | identity) for run in runs]

    def _on_sandbox(self, runs: Sequence[Run]) -> list[Result]:
        """Run the stages that share one sandbox; start none if they have all passed."""
        sources = Sources()
        earlier = [*filter(None, (self._earlier(run, sources) for run in runs))]
        if len(earlier) == len(runs):
            return earlier
        self.shared_product = sources.product_key()
        stages: list[Result] = []
        start = time.monotonic()
        try:
            with _sandbox(quick=self.wanted.is_quick) as environment:
                stages.append(Result(CLUSTER, time.monotonic() - start))
                for run in runs:
                    stages.append(self._stage(run, environment))
                start = time.monotonic()  # a failure from now on is that of the removal
        except CitadelleError as error:
            console.print(f"[red]✘[/] {plain(str(error))}")
            unplayed = [] if stages else runs
            stages.append(Result(CLUSTER, time.monotonic() - start, problem=str(error)))
            stages += _left_out(unplayed, f"ce poste n'a pas pu démarrer un {SANDBOX}")
        return stages

    def _resumes(self, run: Run) -> bool:
        """Tell whether earlier passes count; they never do for the operator's own cluster."""
        return self.wanted.resume and run.disposable is None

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
            reorders = self.wanted.resume and run.stage not in ORDERED
            first = [module for module in left if reorders and results.failed(module)]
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
        logs = logs.with_name(logs.name + SUFFIXES[run.disposable])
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


def _examining(cluster: str, stages: Iterable[Result]) -> list[Result]:
    return [replace(stage, cluster=cluster) for stage in stages]


def _left_out(stages: Iterable[Run | str], reason: str) -> list[Result]:
    return [Result(str(stage), 0, problem=reason, left_out=True) for stage in stages]


@contextmanager
def _sandbox(*, quick: bool) -> Iterator[dict[str, str]]:
    """Start a sandbox, and yield the variables that lead the tests to it."""
    engine.require()
    # The quick tests run in a new site's replication mode.
    mode = {"REMOTE_REPLICATION": "secours"} if quick else {}
    # A restore drill has to write for longer than this delay.
    cluster = sandbox.prepare("verify", BACKUP_ARCHIVE_SECONDS="20", **mode)
    console.print(f"Cluster à part : « {cluster.name} ».")
    try:
        sandbox.start(cluster)
        yield {HOME_VARIABLE: str(cluster.home.path), DISPOSABLE_VARIABLE: "1"}
    except CitadelleError:
        sandbox.save_logs([cluster.home], _logs(CLUSTER) / "demarrage.log")
        raise
    finally:
        sandbox.remove(cluster.home)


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
    if run.disposable is False and result.skipped:  # the site lacks this component
        return result
    if not run.modules:
        return replace(result, problem="aucun test n'a tourné")
    advice = f"« nox -s {run.stage} -- -m variant » joue les variantes"
    warn(f"Aucun test de {run} n'a tourné : {advice}.")
    return result


def _junit(run: Run) -> Path:
    return REPORTS / "junit" / f"{run.stage}{SUFFIXES[run.disposable]}.xml"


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


if __name__ == "__main__":
    # A background job ignores SIGINT, and so would the stages that it ends.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    prepare_environment()
    sys.exit(main(sys.argv[1:]))

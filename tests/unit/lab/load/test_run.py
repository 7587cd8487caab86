"""Tests of what ends a load, and of the exit code of `invoke stress`."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import Home
from citadelle.lab.load import run
from citadelle.lab.load.ledger import Ledger, Verdict, compare
from citadelle.lab.load.load import Load
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.result import ErrorClass, Result
from tests.unit import factory
from tests.unit.stress_lab import Clock, Cluster, fail, result

TOPOLOGY = factory.topology()
SOME_SECONDS = 10


class BugError(Exception):
    """A mistake in the client's own code."""


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({"verdict": Verdict(lost=2)}, "écritures perdues : 2"),
        ({"verdict": Verdict(phantom=1)}, "écritures fantômes : 1"),
        ({"verdict": Verdict(problem="primaire muet")}, "primaire muet"),
        ({"writes": 0}, "aucune requête n'a réussi"),
        ({"plan": LoadPlan(fail_on={"gap": 2.4})}, "gap : 2.5, limite 2.4"),
        ({"plan": LoadPlan(fail_on={"p50": 1.9})}, "p50 : 2, limite 1.9 ms"),
        ({"plan": LoadPlan(fail_on={"p99": 19})}, "p99 : 20, limite 19 ms"),
        ({"plan": LoadPlan(fail_on={"max": 49})}, "max : 50, limite 49 ms"),
        ({"plan": LoadPlan(fail_on={"throughput": 11})}, "throughput : 10, limite 11 requêtes/s"),
        (
            {
                "plan": LoadPlan(fail_on={"errors": 0}),
                "errors": (ErrorClass("requête", "57", 1, "fin", 0.0),),
            },
            "errors : 1, limite 0 erreurs",
        ),
        ({"plan": LoadPlan(fail_on={"p99": 100}), "p99_ms": None}, "p99 : rien à mesurer"),
    ],
)
def test_problem_fails_the_run(changes: dict[str, Any], problem: str) -> None:
    """Lost or phantom writes always fail, as does a threshold that is exceeded or unmeasured."""
    (found,) = result(**changes).problems()

    assert found.startswith(problem)


def test_exact_thresholds_are_met() -> None:
    """A value equal to its limit passes."""
    limits = {"errors": 0, "gap": 2.5, "p50": 2, "p99": 20, "max": 50, "throughput": 10}

    assert result(plan=LoadPlan(fail_on=limits)).problems() == []


class FakeLoad:
    """A load that is over, or that its operator interrupts."""

    def __init__(self, found: Result, interrupted: bool) -> None:
        self.result = found
        self.interrupted = interrupted
        self.stopped = False

    def wait(self, _seconds: float) -> bool:
        """End, or be interrupted as by Ctrl-C."""
        if self.interrupted:
            raise KeyboardInterrupt
        return True

    def stop(self) -> None:
        """Record the stop."""
        self.stopped = True


def command(
    monkeypatch: pytest.MonkeyPatch, reports: Path, found: Result, *, interrupted: bool = False
) -> tuple[int, FakeLoad]:
    """Run the command on a load whose result is known."""
    load = FakeLoad(found, interrupted)

    @contextmanager
    def running(*_: object) -> Iterator[FakeLoad]:
        yield load

    monkeypatch.setattr(run, "running", running)
    return run.main(factory.cluster(Home(reports)), found.plan, reports), load


@pytest.mark.parametrize(
    ("found", "code"),
    [
        (result(), 0),
        (result(verdict=Verdict(lost=1)), 1),
        (result(plan=LoadPlan(fail_on={"gap": 1})), 1),
        (result(plan=LoadPlan(fail_on={"gap": 3})), 0),
    ],
    ids=["clean", "lost", "exceeded", "within"],
)
def test_exit_code_reflects_the_result(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, found: Result, code: int
) -> None:
    """A scheduler or a CI job relies on the exit code."""
    assert command(monkeypatch, tmp_path, found)[0] == code


@pytest.mark.parametrize(("lost", "code"), [(0, 0), (3, 1)])
def test_interrupted_run_is_reported(
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    lost: int,
    code: int,
) -> None:
    """After Ctrl-C, the report is still written and the exit code reflects the verdict."""
    found = result(verdict=Verdict(lost=lost))
    ended, load = command(monkeypatch, tmp_path, found, interrupted=True)

    assert (ended, load.stopped) == (code, True)
    written = {path.name for path in tmp_path.iterdir()}
    assert written == {"index.html", "stress.html", "stress.json"}
    assert "Interrompu" in capsys.readouterr().out


def test_load_stops_and_concludes(tmp_path: Path) -> None:
    """An endless load on real threads is stopped, and every write is accounted for."""
    load = Load(LoadPlan(threads=1), Ledger(tmp_path, 1))
    cluster = Cluster(Clock(), seconds=0)
    load.start(cluster)
    load.mark("panne")
    wait_until(lambda: None if cluster.present else "rien", "Une écriture", SOME_SECONDS)
    load.stop()
    ended = load.wait(SOME_SECONDS)
    load.end()
    load.conclude(compare(load.ledger.entries(), cluster.present))

    found = load.result
    assert ended
    assert found.verdict.kept == found.writes == len(cluster.present)
    assert (found.problems(), [mark.text for mark in found.marks]) == ([], ["panne"])


def test_result_of_a_running_load_is_refused(tmp_path: Path) -> None:
    """It has no verdict yet."""
    load = Load(LoadPlan(threads=1), Ledger(tmp_path, 1))
    load.start(Cluster(Clock(), seconds=0))
    try:
        with pytest.raises(CitadelleError, match="court encore"):
            _ = load.result
    finally:
        load.end()


def test_fault_of_a_client_itself_is_not_hidden(tmp_path: Path) -> None:
    """A bug in one client ends the run and is raised, since dead threads measure nothing."""
    load = Load(LoadPlan(threads=2), Ledger(tmp_path, 2))
    steps = itertools.chain([fail(BugError())], itertools.repeat(lambda: None))
    load.start(Cluster(Clock(), steps))
    ended = load.wait(SOME_SECONDS)

    assert ended
    with pytest.raises(BugError):
        load.end()


def test_closed_endpoint_is_refused(tmp_path: Path) -> None:
    """With POOLING=strict, applications may connect only through the poolers."""
    strict = factory.cluster(Home(tmp_path), POOLING="strict")

    with (
        pytest.raises(CitadelleError, match="seul --path pooled"),
        run.running(strict, LoadPlan(path="rw")),
    ):
        pass

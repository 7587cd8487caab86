"""The verification of everything: what it counts, and with which code it ends."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Sequence
from contextlib import nullcontext
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace

import pytest

import noxfile
from citadelle.apply import bootstrap
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT, Home
from citadelle.lab import sandbox
from citadelle.lab.verify import results, runner, selection, watchdog
from citadelle.lab.verify.results import Stage
from tests.unit import factory


def junit(tests: int = 0, failures: int = 0, errors: int = 0, skipped: int = 0) -> str:
    """Return what pytest writes."""
    counts = f'tests="{tests}" failures="{failures}" errors="{errors}" skipped="{skipped}"'
    return f'<testsuites><testsuite name="pytest" {counts}/></testsuites>'


@pytest.fixture
def reports(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """Have the reports in a directory of the test's own."""
    monkeypatch.setattr(runner, "ROOT", tmp_path)
    monkeypatch.setattr(runner, "REPORTS", tmp_path / "reports")
    monkeypatch.setattr(results, "tree", lambda: "tree")
    (tmp_path / "reports" / "junit").mkdir(parents=True)
    return tmp_path / "reports"


class Nox:
    """Stands in for nox: writes what each session's pytest would, returns its code."""

    def __init__(self, codes: dict[str, int] | None = None, **suites: str) -> None:
        self.codes, self.suites = codes or {}, suites
        self.ran: list[str] = []
        self.essential: list[str] = []

    def run(self, argv: Sequence[str], *_):
        """Play one session."""
        name = argv[argv.index("--session") + 1]
        self.ran.append(name)
        self.essential += [name] if argv[-1].startswith("essential and") else []
        if name in self.suites:
            path = next(word for word in argv if word.startswith("--junitxml="))
            Path(path.partition("=")[2]).write_text(self.suites[name], encoding="utf-8")
        return self.codes.get(name, 0)


def test_short_set_runs_the_essential_tests_only(monkeypatch, reports):
    """Of the long stages; a stage that is named runs as its session does."""
    nox = Nox()
    monkeypatch.setattr(runner, "_cluster", lambda _: nullcontext({}))
    play(monkeypatch, nox)
    play(monkeypatch, nox, "security")

    assert nox.ran == [*selection.SHORT, "security"]
    assert nox.essential == ["clients", "watch", "security", "chaos"]


def test_complete_run_leaves_no_test_out(monkeypatch, reports):
    """Every folder of tests is run, and only variants are excluded."""
    markers = {}

    def pytest_(*argv, **_):
        given = [after for before, after in pairwise(argv[2:]) if before == "-m"]
        markers.setdefault(argv[3], set()).add(given[-1] if given else "")

    def nox(argv, *_):
        if "--" in argv:
            session = SimpleNamespace(run=pytest_, posargs=argv[argv.index("--") + 1 :])
            getattr(noxfile, argv[argv.index("--session") + 1])(session)
        return 0

    monkeypatch.setattr(runner, "_cluster", lambda _: nullcontext({}))
    monkeypatch.setattr(selection, "_impossible", dict)
    monkeypatch.setattr(watchdog, "run", nox)
    runner.main(["--complet"])
    folders = {"/".join(p.relative_to(ROOT).parts[:2]) for p in ROOT.glob("tests/**/test_*.py")}
    folders.remove("tests/options")  # a proof of its own before a release, as the soak is

    assert markers == {folder: {"not variant"} for folder in folders} | {
        "tests/security": {"disruptive and not variant", "not disruptive"}
    }


@pytest.mark.lengthy
def test_stage_with_a_cluster_of_its_own_needs_no_other():
    """In the complete run no other is up, or it is the operator's."""
    shared = {"unit", *selection.HARMLESS}
    folders = {path.parent for path in ROOT.glob("tests/*/test_*.py")}
    apart = sorted(str(folder) for folder in folders if folder.name not in shared)
    argv = [sys.executable, "-m", "pytest", "--setup-plan", "-q", "-m", "", *apart]
    plan = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=True).stdout

    assert " S arena" in plan
    assert plan.count(" S cluster (fixtures used: home)") == 0


def test_output_ends_with_failures_then_counts_tests_only(monkeypatch, reports, capsys):
    """A stage without tests counts for none, passed or failed."""
    play(monkeypatch, Nox({"unit": 1, "types": 1}, unit=failing("a[/b]")), "lint", "types", "unit")

    assert capsys.readouterr().out.splitlines()[-5:] == [
        "✘ c.a[/b]",
        "pourquoi a[/b]",
        "✘ Étape types : code 1",
        "✘ Étape unit : code 1",
        "0 passed, 1 failed",
    ]


def play(monkeypatch: pytest.MonkeyPatch, nox: Nox, *names: str) -> int:
    """Return the exit code of a verification of these stages."""
    monkeypatch.setattr(watchdog, "run", nox.run)
    return runner.main(list(names))


@pytest.mark.parametrize(
    ("counts", "given", "stage"),
    [
        (junit(tests=5, skipped=2), "", Stage("unit", 1.0, passed=3, skipped=2)),
        (
            junit(tests=5, failures=1, errors=1),
            "code 1",
            Stage("unit", 1.0, passed=3, failed=2, problem="code 1"),
        ),
        (junit(), "", Stage("unit", 1.0, problem="aucun test n'a tourné")),
        (
            junit(tests=2, skipped=2),
            "",
            Stage("unit", 1.0, skipped=2, problem="aucun test n'a tourné"),
        ),
        ("<testsuites/>", "", Stage("unit", 1.0, problem="aucun test n'a tourné")),
        (junit(), "code 5", Stage("unit", 1.0, problem="code 5")),
        (None, "", Stage("unit", 1.0, problem="aucun résultat")),
        (None, "code 1", Stage("unit", 1.0, problem="code 1")),
    ],
    ids=["passés", "échoués", "vide", "sautés", "sans suite", "code", "absent", "absent et code"],
)
def test_counted(tmp_path: Path, counts: str | None, given: str, stage: Stage) -> None:
    """A stage that ran no test has failed, whatever its code."""
    path = tmp_path / "unit.xml"
    if counts is not None:
        path.write_text(counts, encoding="utf-8")

    assert runner._counted("unit", 1.0, path, given) == stage


@pytest.mark.parametrize(
    ("nox", "code"),
    [
        (Nox(unit=junit(tests=3)), 0),
        (Nox({"unit": 1}, unit=junit(tests=3, failures=1)), 1),
        (Nox({"lint": 1}, unit=junit(tests=3)), 1),
        (Nox(unit=junit()), 1),
        (Nox(), 1),
    ],
    ids=["tout passe", "test échoué", "style", "rien compté", "aucun résultat"],
)
def test_exit_code(monkeypatch: pytest.MonkeyPatch, reports: Path, nox: Nox, code: int) -> None:
    """What CI sees; a failing stage stops none of the others."""
    assert play(monkeypatch, nox, "lint", "unit") == code
    assert nox.ran == ["lint", "unit"]
    assert [row["name"] for row in json.loads((reports / "verify.json").read_text())] == nox.ran


def test_results_of_another_run_are_not_counted(
    monkeypatch: pytest.MonkeyPatch, reports: Path
) -> None:
    """A session that writes none must not pass by what an earlier one left."""
    (reports / "junit" / "unit.xml").write_text(junit(tests=3), encoding="utf-8")

    assert play(monkeypatch, Nox(), "unit") == 1


def test_unknown_stage(monkeypatch: pytest.MonkeyPatch, reports: Path) -> None:
    """A misspelt name verifies nothing, and says so."""
    nox = Nox(unit=junit(tests=3))

    assert play(monkeypatch, nox, "unit", "unti") == 2
    assert nox.ran == []


def failing(name: str) -> str:
    """Return the JUnit of a suite with one failed test of this name."""
    case = f'<testcase classname="c" name="{name}"><failure>pourquoi {name}</failure></testcase>'
    suite = '<testsuite name="pytest" tests="1" failures="1" errors="0" skipped="0">'
    return f"<testsuites>{suite}{case}</testsuite></testsuites>"


def test_failures_of_this_run_only(monkeypatch: pytest.MonkeyPatch, reports: Path) -> None:
    """Those of stages that did not run now, or that write no results, are another run's."""
    for name in ("chaos", "lint", "cluster", "autre"):
        (reports / "junit" / f"{name}.xml").write_text(failing(f"ancien_{name}"), encoding="utf-8")
    play(monkeypatch, Nox({"unit": 1}, unit=failing("nouveau")), "lint", "unit")
    page = (reports / "verify.html").read_text(encoding="utf-8")

    assert "pourquoi nouveau" in page
    assert "ancien" not in page


@pytest.fixture
def apart(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Have a cluster apart that comes up at once."""
    place = Home(tmp_path / "apart")
    monkeypatch.setattr(runner, "_running", lambda _place: False)
    monkeypatch.setattr(sandbox, "prepare", lambda _purpose, **_: factory.cluster(place))
    monkeypatch.setattr(bootstrap, "up", lambda *_: None)
    monkeypatch.setattr(sandbox, "remove", lambda _place: [])


def rows(reports: Path) -> list[tuple[str, str]]:
    """Return the name and the problem of each stage."""
    found = json.loads((reports / "verify.json").read_text())
    return [(row["name"], row["problem"]) for row in found]


def refuse(*_: object) -> None:
    """Fail as the engine does."""
    raise CitadelleError("réseau encore occupé")


@pytest.mark.usefixtures("apart")
def test_cluster_that_cannot_be_removed(monkeypatch: pytest.MonkeyPatch, reports: Path) -> None:
    """It fails the verification; what the stages showed is still in the report."""
    monkeypatch.setattr(sandbox, "remove", refuse)
    code = play(monkeypatch, Nox(etcd=junit(tests=3), e2e=junit(tests=2)), "etcd", "e2e")

    assert code == 1
    assert rows(reports) == [
        ("cluster", ""),
        ("etcd", ""),
        ("e2e", ""),
        ("cluster", "réseau encore occupé"),
    ]


@pytest.mark.usefixtures("apart")
def test_cluster_that_does_not_come_up(monkeypatch: pytest.MonkeyPatch, reports: Path) -> None:
    """No stage of it ran."""
    monkeypatch.setattr(bootstrap, "up", refuse)
    nox = Nox(etcd=junit(tests=3))

    assert play(monkeypatch, nox, "etcd") == 1
    assert rows(reports) == [("cluster", "réseau encore occupé")]
    assert nox.ran == []


@pytest.mark.usefixtures("apart")
def test_cluster_that_comes_and_goes(monkeypatch: pytest.MonkeyPatch, reports: Path) -> None:
    """All is well."""
    assert play(monkeypatch, Nox(etcd=junit(tests=3)), "etcd") == 0
    assert rows(reports) == [("cluster", ""), ("etcd", "")]


def test_resume_runs_what_has_not_passed_on_this_tree(monkeypatch, reports):
    """A failure, other tests or other sources are no pass."""

    def ran(*more, **codes):
        nox = Nox(codes, unit=junit(tests=3))
        play(monkeypatch, nox, "lint", "unit", *more)
        return nox.ran

    assert ran("--resume", lint=1) == ["lint", "unit"]
    assert ran("--resume") == ["lint"]
    assert ran("--resume") == []
    assert json.loads((reports / "verify.json").read_text())[1]["passed"] == 3
    assert ran(unit=1) == ["lint", "unit"]
    assert ran("--resume") == ["unit"]
    assert ran("--resume", "--complet") == ["lint", "unit"]
    (reports / "verify/tree/lint.json").write_text("{")
    assert ran("--resume", "--complet") == ["lint"]
    monkeypatch.setattr(results, "tree", lambda: "other")
    assert ran("--resume", "--complet") == ["lint", "unit"]


@pytest.mark.usefixtures("apart")
def test_resume_raises_no_cluster_for_nothing(monkeypatch, reports):
    """All that would share it have passed."""
    play(monkeypatch, Nox(etcd=junit(tests=3)), "etcd")
    monkeypatch.setattr(bootstrap, "up", refuse)

    assert play(monkeypatch, Nox(), "etcd", "--resume") == 0


@pytest.mark.usefixtures("apart")
def test_operator_s_cluster_is_never_taken_for_tested(monkeypatch, reports):
    """The earlier pass was on a sandbox."""
    play(monkeypatch, Nox(etcd=junit(tests=3)), "etcd")
    monkeypatch.setattr(runner, "_running", lambda _: True)
    monkeypatch.setattr(runner, "_cluster", lambda _: nullcontext({}))

    assert play(monkeypatch, Nox({"etcd": 1}), "etcd", "--resume") == 1


def test_pass_on_sources_that_changed_meanwhile_is_not_kept(monkeypatch, reports):
    """It is of neither tree."""
    monkeypatch.setattr(results, "tree", iter(["tree", "tree", "edited"]).__next__)
    play(monkeypatch, Nox(), "lint")

    assert json.loads((reports / "verify/tree/lint.json").read_text())["problem"] == "inachevée"


def test_tree_follows_sources_alone(tmp_path):
    """Not what a run leaves, nor the operator's files."""
    (tmp_path / "pyproject.toml").write_bytes((ROOT / "pyproject.toml").read_bytes())
    (tmp_path / "tests/__pycache__").mkdir(parents=True)
    seen = [results.tree(tmp_path)]
    for name in (".env", "tests/__pycache__/a.pyc", "tests/a.py", "tasks.py"):
        (tmp_path / name).write_text("1")
        seen.append(results.tree(tmp_path))

    assert [before != after for before, after in pairwise(seen)] == [False, False, True, True]


def test_hung_stage_is_ended_with_its_children(monkeypatch, tmp_path):
    """They ignore SIGINT, and still run when the logs are taken."""
    monkeypatch.setattr(watchdog, "GRACE_SECONDS", 0.1)
    os.mkfifo(pipe := tmp_path / "pipe")
    argv = ["sh", "-c", 'trap "" INT; sleep 3600 > "$0" & wait', str(pipe)]
    readers = []

    assert watchdog.run(argv, {}, 0.1, lambda: readers.append(pipe.open())) is None
    with readers[0] as reader:
        assert reader.read() == ""  # once its writer is gone


def test_output_and_code_pass_through(capfd):
    """Both streams."""
    assert watchdog.run(["sh", "-c", "echo a; echo b >&2; exit 3"], {}, 600, pytest.fail) == 3
    assert capfd.readouterr().out == "a\nb\n"


def test_hung_stage_fails_and_the_next_one_runs(monkeypatch, reports):
    """The report says where the logs are."""
    assert play(monkeypatch, Nox({"lint": None}), "lint", "types", "--timeout=2") == 1
    (_, problem), following = rows(reports)
    assert problem.endswith("arrêtée ; voir reports/verify/tree/lint.log")
    assert following == ("types", "")

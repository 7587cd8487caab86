"""`nox -s verify` chooses its stages, counts their tests, resumes, and ends with the right code."""

from __future__ import annotations

import copy
import fnmatch
import json
import os
import re
import subprocess
import sys
from collections.abc import Sequence
from contextlib import nullcontext
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace

import pytest

import noxfile
from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import DISPOSABLE_VARIABLE, HOME_VARIABLE, ROOT, Home
from citadelle.clients import engine
from citadelle.lab import sandbox
from citadelle.lab.verify import changes, own_cluster, runner, selection, stages, watchdog
from citadelle.lab.verify.results import MODULES_VARIABLE, Result, Results
from citadelle.lab.verify.stages import Sources
from tests.unit import factory


def junit(tests: int = 0, failures: int = 0, errors: int = 0, skipped: int = 0) -> str:
    """Return a JUnit report with these counts."""
    counts = f'tests="{tests}" failures="{failures}" errors="{errors}" skipped="{skipped}"'
    return f'<testsuites><testsuite name="pytest" {counts}/></testsuites>'


@pytest.fixture(scope="module")
def tree():
    """Return the project's files, which are read once."""
    return Sources()


@pytest.fixture
def sources(monkeypatch, tree):
    """Return a copy of the tree, in which a test edits a file by changing its digest."""
    edited = copy.copy(tree)
    edited.digests = dict(tree.digests)
    monkeypatch.setattr(runner, "Sources", lambda: edited)
    monkeypatch.setattr(selection, "Sources", lambda: edited)
    return edited


@pytest.fixture
def reports(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, sources) -> Path:
    """Redirect the reports to a temporary directory."""
    monkeypatch.setattr(runner, "SITE", tmp_path)
    monkeypatch.setattr(runner, "REPORTS", tmp_path / "reports")
    monkeypatch.setattr(runner, "PACKAGE", tmp_path)
    monkeypatch.setattr(runner, "current_home", lambda: Home(tmp_path))
    (tmp_path / "reports" / "junit").mkdir(parents=True)
    return tmp_path / "reports"


class Nox:
    """A fake nox, which writes each session's JUnit report and returns its exit code."""

    def __init__(self, codes: dict[str, int] | None = None, **suites: str) -> None:
        self.codes, self.suites = codes or {}, suites
        self.ran: list[str] = []
        self.essential: list[str] = []
        self.modules: list[str] = []
        self.first: list[str] = []
        self.failing: set[str] = set()

    def run(self, argv: Sequence[str], environment, *_):
        """Play one session, and keep the result of each module as the plugin does."""
        if plan := json.loads(environment.get(MODULES_VARIABLE, "{}")):
            self.modules += plan["keys"]
            self.first += plan["first"]
            for module, key in plan["keys"].items():
                problem = "en échec" if module in self.failing else ""
                Results(Path(plan["folder"])).keep(Result(module, 1, 1, problem=problem), key)
        name = argv[argv.index("--session") + 1]
        self.ran.append(name)
        self.essential += [name] if argv[-1].startswith("essential and") else []
        if name in self.suites:
            path = next(word for word in argv if word.startswith("--junitxml="))
            Path(path.partition("=")[2]).write_text(self.suites[name], encoding="utf-8")
        return self.codes.get(name, 0)


def test_short_set_runs_the_essential_tests_only(monkeypatch, reports):
    """This applies to the long stages, unless one is asked for by name."""
    nox = Nox()
    monkeypatch.setattr(runner, "_sandbox", lambda **_: nullcontext({}))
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

    monkeypatch.setattr(runner, "_sandbox", lambda **_: nullcontext({}))
    monkeypatch.setattr(selection, "_impossible", dict)
    monkeypatch.setattr(watchdog, "run", nox)
    runner.main(["--complet"])
    folders = {"/".join(p.relative_to(ROOT).parts[:2]) for p in ROOT.glob("tests/**/test_*.py")}
    folders.remove("tests/options")  # it is run separately before a release, like the soak

    assert markers == {folder: {"not variant"} for folder in folders} | {
        "tests/security": {"disruptive and not variant", "not disruptive"}
    }


@pytest.mark.lengthy
def test_stage_with_a_cluster_of_its_own_needs_no_other():
    """During the complete run, any other running cluster would be the operator's."""
    shared = {"unit", *stages.HARMLESS}
    folders = {path.parent for path in ROOT.glob("tests/*/test_*.py")}
    apart = sorted(str(folder) for folder in folders if folder.name not in shared)
    argv = [sys.executable, "-m", "pytest", "--setup-plan", "-q", "-m", "", *apart]
    plan = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=True).stdout

    assert " S arena" in plan
    assert plan.count(" S cluster (fixtures used: home)") == 0


def test_output_ends_with_failures_then_counts_tests_only(monkeypatch, reports, capsys):
    """A stage without tests adds nothing to the counts, whether it passes or fails."""
    play(
        monkeypatch,
        Nox({"unit": 1, "types": 1}, unit=failed_junit("a[/b]")),
        "lint",
        "types",
        "unit",
    )

    assert capsys.readouterr().out.splitlines()[-5:] == [
        "✘ c.a[/b]",
        "pourquoi a[/b]",
        "✘ Étape types : code 1",
        "✘ Étape unit : code 1",
        "0 passed, 1 failed, 0 skipped",
    ]


def play(monkeypatch: pytest.MonkeyPatch, nox: Nox, *names: str) -> int:
    """Return the exit code of a verification of these stages."""
    monkeypatch.setattr(watchdog, "run", nox.run)
    return runner.main(list(names))


@pytest.mark.parametrize(
    ("counts", "code", "expected"),
    [
        (junit(tests=5, skipped=2), 0, (3, 0, 2, "")),
        (junit(tests=5, failures=1, errors=1), 1, (3, 2, 0, "code 1")),
        (junit(), 0, (0, 0, 0, "aucun test n'a tourné")),
        (junit(tests=2, skipped=2), 0, (0, 0, 2, "aucun test n'a tourné")),
        ("<testsuites/>", 0, (0, 0, 0, "aucun test n'a tourné")),
        (junit(), 5, (0, 0, 0, "code 5")),
        (None, 0, (0, 0, 0, "aucun résultat")),
        (None, 1, (0, 0, 0, "code 1")),
    ],
    ids=["passés", "échoués", "vide", "sautés", "sans suite", "code", "absent", "absent et code"],
)
def test_report_has_the_counts_and_problem_of_a_stage(monkeypatch, reports, counts, code, expected):
    """A stage that ran no test has failed, whatever its code."""
    play(monkeypatch, Nox({"unit": code}, **{"unit": counts} if counts else {}), "unit")
    (row,) = json.loads((reports / "verify.json").read_text())

    assert (row["passed"], row["failed"], row["skipped"], row["problem"]) == expected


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
def test_exit_code_reflects_every_stage(
    monkeypatch: pytest.MonkeyPatch, reports: Path, nox: Nox, code: int
) -> None:
    """CI relies on the exit code, and a failing stage does not stop the others."""
    assert play(monkeypatch, nox, "lint", "unit") == code
    assert nox.ran == ["lint", "unit"]
    assert [row["name"] for row in json.loads((reports / "verify.json").read_text())] == nox.ran


def test_results_of_another_run_are_not_counted(
    monkeypatch: pytest.MonkeyPatch, reports: Path
) -> None:
    """A session that writes no report must not pass on the strength of an earlier one."""
    (reports / "junit" / "unit.xml").write_text(junit(tests=3), encoding="utf-8")

    assert play(monkeypatch, Nox(), "unit") == 1


def test_unknown_stage_is_refused(monkeypatch: pytest.MonkeyPatch, reports: Path) -> None:
    """A misspelt name is refused before any stage runs."""
    nox = Nox(unit=junit(tests=3))

    assert play(monkeypatch, nox, "unit", "unti") == 2
    assert nox.ran == []


def failed_junit(name: str) -> str:
    """Return the JUnit of a suite with one failed test of this name."""
    case = f'<testcase classname="c" name="{name}"><failure>pourquoi {name}</failure></testcase>'
    suite = '<testsuite name="pytest" tests="1" failures="1" errors="0" skipped="0">'
    return f"<testsuites>{suite}{case}</testsuite></testsuites>"


def test_failures_of_this_run_only(monkeypatch: pytest.MonkeyPatch, reports: Path) -> None:
    """Reports left by an earlier run must not appear on the page."""
    for name in ("chaos", "lint", "cluster", "autre"):
        (reports / "junit" / f"{name}.xml").write_text(
            failed_junit(f"ancien_{name}"), encoding="utf-8"
        )
    play(monkeypatch, Nox({"unit": 1}, unit=failed_junit("nouveau")), "lint", "unit")
    page = (reports / "verify.html").read_text(encoding="utf-8")

    assert "pourquoi nouveau" in page
    assert "ancien" not in page


@pytest.fixture
def fake_sandbox(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Simulate a sandbox cluster that starts at once."""
    place = Home(tmp_path / "apart")
    monkeypatch.setattr(engine, "require", lambda: None)
    monkeypatch.setattr(sandbox, "prepare", lambda _purpose, **_: factory.cluster(place))
    monkeypatch.setattr(sandbox, "start", lambda *_: None)
    monkeypatch.setattr(sandbox, "remove", lambda _place: [])
    monkeypatch.setattr(sandbox, "save_logs", lambda *_: None)


def rows(reports: Path) -> list[tuple[str, str]]:
    """Return the name and the problem of each stage."""
    found = json.loads((reports / "verify.json").read_text())
    return [(row["name"], row["problem"]) for row in found]


def refuse(*_: object) -> None:
    """Fail as the engine does."""
    raise CitadelleError("réseau encore occupé")


@pytest.mark.usefixtures("fake_sandbox")
def test_cluster_that_cannot_be_removed(monkeypatch: pytest.MonkeyPatch, reports: Path) -> None:
    """The verification fails, but the report still has the results of the stages."""
    monkeypatch.setattr(sandbox, "remove", refuse)
    code = play(monkeypatch, Nox(etcd=junit(tests=3), e2e=junit(tests=2)), "etcd", "e2e")

    assert code == 1
    assert rows(reports) == [
        ("cluster", ""),
        ("etcd", ""),
        ("e2e", ""),
        ("cluster", "réseau encore occupé"),
    ]


@pytest.mark.usefixtures("fake_sandbox")
def test_cluster_that_does_not_come_up(monkeypatch: pytest.MonkeyPatch, reports: Path) -> None:
    """None of the stages that need the cluster runs."""
    monkeypatch.setattr(sandbox, "start", refuse)
    nox = Nox(etcd=junit(tests=3))

    assert play(monkeypatch, nox, "etcd") == 1
    assert rows(reports) == [
        ("cluster", "réseau encore occupé"),
        ("etcd", "ce poste n'a pas pu démarrer un cluster à part"),
    ]
    assert nox.ran == []


@pytest.mark.usefixtures("fake_sandbox")
def test_sandbox_cluster_has_its_own_report_row(
    monkeypatch: pytest.MonkeyPatch, reports: Path
) -> None:
    assert play(monkeypatch, Nox(etcd=junit(tests=3)), "etcd") == 0
    assert rows(reports) == [("cluster", ""), ("etcd", "")]


def test_resume_runs_what_has_not_passed_on_this_tree(monkeypatch, reports, sources):
    """A stage runs again after a failure, or when its tests or its sources differ."""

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
    for file in reports.glob("verify/lint/*/lint.json"):
        file.write_text("{")
    assert ran("--resume", "--complet") == ["lint"]
    sources.digests["CHANGELOG.md"] = "edited"
    assert ran("--resume", "--complet") == ["lint", "unit"]


@pytest.mark.usefixtures("fake_sandbox")
def test_resume_raises_no_cluster_for_nothing(monkeypatch, reports):
    """Every stage that would use the cluster has already passed."""
    play(monkeypatch, Nox(etcd=junit(tests=3)), "etcd")
    monkeypatch.setattr(sandbox, "start", refuse)

    assert play(monkeypatch, Nox(), "etcd", "--resume") == 0


@pytest.fixture
def operator_s_cluster(monkeypatch, fake_sandbox, tmp_path):
    """Simulate a sound cluster that was deployed from this checkout."""
    cluster = factory.cluster(Home(tmp_path))
    files.replace(cluster.home.applied, b"digest")
    monkeypatch.setattr(own_cluster, "load_sound", lambda _: cluster)
    return cluster


@pytest.mark.usefixtures("operator_s_cluster")
def test_only_harmless_tests_run_on_the_operator_s_cluster(monkeypatch, reports, tmp_path):
    """The others share one sandbox with the disruptive stages."""
    nox, calls = Nox(e2e=junit(tests=3), chaos=junit(tests=1)), []

    def record(argv, environment, *_):
        part = [word for word in argv if word.startswith("--disposable")]
        calls.append((part, Path(environment[HOME_VARIABLE]), environment[DISPOSABLE_VARIABLE]))
        return nox.run(argv, environment)

    monkeypatch.setattr(watchdog, "run", record)

    assert runner.main(["e2e", "chaos"]) == 0
    assert nox.ran == ["e2e", "e2e", "chaos"]
    assert calls == [
        (["--disposable=none"], tmp_path, ""),
        (["--disposable=only"], tmp_path / "apart", "1"),
        ([], tmp_path / "apart", "1"),
    ]


def test_last_lines_and_report_name_the_cluster_of_each_stage(
    monkeypatch, reports, capsys, operator_s_cluster
):
    nox = Nox(etcd=junit(tests=3, skipped=1), chaos=junit(tests=1))
    lines = [
        f"Sur le cluster « {operator_s_cluster.name} » de ce dossier : etcd.",
        "Sur le cluster à part : etcd (cluster à part), chaos.",
    ]

    assert play(monkeypatch, nox, "lint", "etcd", "chaos") == 0
    assert capsys.readouterr().out.splitlines()[-3:] == [*lines, "5 passed, 0 failed, 2 skipped"]
    page = (reports / "verify.html").read_text().replace("\N{NO-BREAK SPACE}", " ")
    assert [line for line in lines if line not in page] == []


@pytest.mark.usefixtures("operator_s_cluster")
@pytest.mark.parametrize("stage", ["etcd", "chaos", "lifecycle"])
def test_unsound_cluster_fails_and_no_sandbox_replaces_it(monkeypatch, reports, capsys, stage):
    monkeypatch.setattr(own_cluster, "load_sound", refuse)

    assert play(monkeypatch, nox := Nox(**{stage: junit(tests=3)}), stage) == 1
    assert nox.ran == []
    assert "✘ Étape cluster : réseau encore occupé" in capsys.readouterr().out


@pytest.mark.usefixtures("operator_s_cluster")
def test_sandbox_option_leaves_the_folder_s_cluster_alone(monkeypatch, reports, capsys):
    monkeypatch.setattr(own_cluster, "load_sound", refuse)

    assert play(monkeypatch, nox := Nox(etcd=junit(tests=3)), "etcd", "--sandbox") == 0
    assert nox.ran == ["etcd"]
    assert "le cluster de ce dossier n'est pas examiné" in capsys.readouterr().out


@pytest.mark.usefixtures("operator_s_cluster")
def test_workstation_without_an_engine_says_what_it_left_out(monkeypatch, reports, capsys):
    """The folder's cluster is still examined."""
    monkeypatch.setattr(engine, "require", refuse)

    assert play(monkeypatch, nox := Nox(etcd=junit(tests=3)), "etcd", "chaos") == 1
    assert nox.ran == ["etcd"]
    assert "incomplète, sans etcd (cluster à part), chaos : ce poste" in capsys.readouterr().out


@pytest.mark.usefixtures("operator_s_cluster")
def test_half_of_a_stage_does_not_count_for_the_whole(monkeypatch, reports):
    play(monkeypatch, Nox(etcd=junit(tests=3)), "etcd")

    assert play(monkeypatch, Nox({"etcd": 1}), "etcd", "--resume", "--sandbox") == 1


@pytest.mark.usefixtures("operator_s_cluster")
def test_operator_s_cluster_is_never_taken_for_tested(monkeypatch, reports):
    """The earlier pass was on a sandbox."""
    play(monkeypatch, Nox(etcd=junit(tests=3)), "etcd", "--sandbox")

    assert play(monkeypatch, Nox({"etcd": 1}), "etcd", "--resume") == 1


@pytest.mark.usefixtures("fake_sandbox")
@pytest.mark.parametrize("stage", ["lint", "etcd"])
def test_pass_on_sources_that_changed_meanwhile_is_not_kept(monkeypatch, reports, sources, stage):
    """The result is valid for neither version of the sources."""
    nox, before = Nox(etcd=junit(tests=3)), sources.digests["tasks.py"]

    def edit_and_run(*arguments):
        sources.digests["tasks.py"] = "edited"
        return nox.run(*arguments)

    monkeypatch.setattr(watchdog, "run", edit_and_run)
    runner.main([stage])
    sources.digests["tasks.py"] = before
    play(monkeypatch, nox, stage, "--resume")

    assert nox.ran == [stage, stage]


@pytest.mark.usefixtures("fake_sandbox")
def test_pass_on_a_cluster_made_from_earlier_sources_is_not_kept(monkeypatch, reports, sources):
    """The edit comes during the first stage; the second starts after it, on the same cluster."""
    nox = Nox(etcd=junit(tests=3), haproxy=junit(tests=3))

    def edit_and_run(*arguments):
        sources.digests["config/haproxy/haproxy.cfg.j2"] = "edited"
        return nox.run(*arguments)

    monkeypatch.setattr(watchdog, "run", edit_and_run)
    runner.main(["etcd", "haproxy"])
    play(monkeypatch, nox, "etcd", "haproxy", "--resume")

    assert nox.ran == ["etcd", "haproxy"] * 2


@pytest.mark.usefixtures("fake_sandbox")
def test_interruption_does_not_keep_passes_on_edited_sources(monkeypatch, reports, sources):
    """The edit is undone before the run resumes."""
    nox, before = Nox(etcd=junit(tests=3)), sources.digests["tasks.py"]

    def edit_and_interrupt(*arguments):
        sources.digests["tasks.py"] = "edited"
        nox.run(*arguments)
        raise KeyboardInterrupt

    monkeypatch.setattr(watchdog, "run", edit_and_interrupt)
    assert runner.main(["etcd"]) == 130
    sources.digests["tasks.py"] = before
    play(monkeypatch, nox, "etcd", "--resume")

    assert nox.ran == ["etcd", "etcd"]


def test_deleted_helper_selects_the_modules_that_still_import_it():
    """They can no longer be collected."""
    sources = Sources()
    del sources.digests["tests/site/_loops.py"]

    assert (
        "tests/compat/test_repositories.py"
        in changes.concerned(["tests/backup/_losses.py"], sources)["compat"]
    )


@pytest.mark.usefixtures("fake_sandbox")
def test_resume_starts_with_the_failed_module_and_skips_the_passed(monkeypatch, reports, sources):
    """Editing two modules and the changelog keeps the other passes, which are still counted."""
    failed, edited = "tests/etcd/test_rights.py", "tests/etcd/test_login.py"
    nox = Nox({"etcd": 1}, etcd=junit(tests=6, failures=1))
    nox.failing = {failed}
    play(monkeypatch, nox, "etcd")
    sources.digests |= dict.fromkeys((failed, edited, "CHANGELOG.md"), "edited")

    assert play(monkeypatch, again := Nox(etcd=junit(tests=2)), "etcd", "--resume") == 0
    assert (again.modules, again.first) == ([edited, failed], [failed])
    assert json.loads((reports / "verify.json").read_text())[1]["passed"] == len(nox.modules)


def test_machines_resume_in_their_order_without_the_passed_modules(monkeypatch, reports, sources):
    """test_check.py needs servers on which no cluster has started."""
    edited, failed = (sources.module("machines", name) for name in ("check", "cluster_moves"))
    nox = Nox({"machines": 1}, machines=junit(tests=6, failures=1))
    nox.failing = {failed}
    play(monkeypatch, nox, "machines")
    sources.digests[edited] = "edited"

    assert play(monkeypatch, again := Nox(machines=junit(tests=2)), "machines", "--resume") == 0
    assert (again.modules, again.first) == ([edited, failed], [])


def test_module_that_runs_other_stages_depends_on_their_tests(tree, sources):
    sources.digests["tests/etcd/test_login.py"] = "edited"
    discarded = {
        module
        for stage in stages.APART
        for module in tree.modules(stage)
        if sources.module_key(stage, module) != tree.module_key(stage, module)
    }

    assert discarded == stages.NESTED.keys()


@pytest.mark.usefixtures("fake_sandbox")
def test_stage_that_fails_outside_its_modules_runs_again(monkeypatch, reports):
    """Their passes must not add up to a pass of the stage."""
    play(monkeypatch, first := Nox({"etcd": 3}, etcd=junit(tests=6)), "etcd")
    play(monkeypatch, again := Nox(etcd=junit(tests=6)), "etcd", "--resume")

    assert again.modules == first.modules


MODULES = {
    "test_a.py": "def test_one(): pass\ndef test_two(): pass",
    "test_b.py": "import pytest\n@pytest.mark.skip\ndef test_one(): pass\ndef test_two(): assert 0",
    "test_c.py": "def test_unwanted(): pass",
    "test_d.py": "def test_one(): pass\ndef test_two(): raise KeyboardInterrupt",
    "test_e.py": "def test_one(): pass",
    "test_passed_earlier.py": "def test_one(): assert 0",
}


@pytest.mark.ci
def test_plugin_orders_and_records_modules(tmp_path):
    """A real pytest runs, and is interrupted in its fourth module."""
    for name, text in MODULES.items():
        (tmp_path / name).write_text(text)
    keys = dict.fromkeys([*MODULES][:-1], "key")
    plan = {"folder": str(tmp_path / "kept"), "keys": keys, "first": ["test_b.py"]}
    argv = [sys.executable, "-m", "pytest", "-v", "-p", "tests.stage_plugin", "-k", "not unwanted"]
    environment = {"PYTHONPATH": str(ROOT), MODULES_VARIABLE: json.dumps(plan)}
    done = subprocess.run(
        argv, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
    )
    rows = (json.loads(file.read_text()) for file in (tmp_path / "kept").iterdir())

    assert done.stdout.index("test_b.py::") < done.stdout.index("test_a.py::")
    assert {r["name"]: (r["passed"], r["failed"], r["skipped"], r["problem"]) for r in rows} == {
        "test_a.py": (2, 0, 0, ""),
        "test_b.py": (0, 1, 1, "en échec"),
        "test_c.py": (0, 0, 0, ""),
        "test_d.py": (0, 0, 0, "inachevé"),
    }


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("CHANGELOG.md", set()),
        ("docs/mesures.md", set()),
        ("tests/unit/test_docs.py", set()),
        ("docs/tutoriel.md", {"lifecycle"}),
        ("tests/compat/test_format1.py", {"compat"}),
        ("tests/site/_dns_servers.py", {"site"}),
        ("tests/etcd/test_login.py", {"etcd", "lifecycle", "machines", "airgap", "engine"}),
        ("tests/databases/_transfers.sql", {"databases"}),
        ("tests/site/_loops.py", {"site", "life", "chaos", "airgap"}),
        ("tests/conftest.py", {*stages.STAGES}),
        ("docker/Dockerfile", {*stages.STAGES}),
        (".env.example", {*stages.STAGES}),
    ],
)
def test_edit_discards_only_the_stages_that_read_the_file(tree, sources, path, expected):
    """The linters and the unit tests read everything."""
    assert path in sources.digests
    sources.digests[path] = "edited"
    discarded = {name for name in stages.STAGES if sources.stage_key(name) != tree.stage_key(name)}

    assert discarded == expected | {*stages.STATIC}


def test_sources_leave_out_what_a_run_or_the_operator_writes(tmp_path):
    """A new file counts before it is committed."""
    (tmp_path / "pyproject.toml").write_bytes((ROOT / "pyproject.toml").read_bytes())
    (tmp_path / "tests/__pycache__").mkdir(parents=True)
    for name in (".env", "tests/__pycache__/a.pyc", "tests/a.py", "tasks.py"):
        (tmp_path / name).write_text("1")

    assert {*Sources(tmp_path).digests} == {"pyproject.toml", "tests/a.py", "tasks.py"}


def test_pages_lists_every_page_that_a_stage_opens(tree):
    """Otherwise an edit of the page would keep the stage's result."""
    opened = {}
    for stage in stages.STAGES[len(stages.STATIC) :]:
        for name in tree.test_inputs(stage, *tree.modules(stage)):
            text = (
                (ROOT / name).read_text()
                if name.startswith("tests/") and name in tree.digests
                else ""
            )
            for path in re.findall(r'ROOT((?: / "[^"]+")+)', text):
                if (page := "/".join(re.findall(r'"([^"]+)"', path))).startswith("docs/"):
                    opened.setdefault(page, set()).add(stage)

    assert opened == {page: {*users} for page, users in stages.PAGES.items()}


@pytest.mark.parametrize(("pattern", "row"), changes.TABLE.items())
def test_table_names_files_stages_and_modules_that_exist(tree, pattern, row):
    """No row may be hidden by an earlier one either."""
    earlier = [*changes.TABLE][: [*changes.TABLE].index(pattern)]
    matched = fnmatch.filter(tree.digests, pattern)

    assert [path for path in matched if not any(fnmatch.fnmatch(path, one) for one in earlier)]
    for stage, _, name in (word.partition(":") for word in row.split()):
        assert stage in stages.STAGES
        assert not name or tree.module(stage, name) in tree.modules(stage)


QUICK = [*selection.SHORT]


@pytest.mark.parametrize(
    ("paths", "more"),
    [
        (["tests/backup/test_s3.py"], ["backup (s3)"]),
        (
            ["tests/backup/test_s3.py", "citadelle/backup/vault.py"],
            ["chaos (history)", "backup", "lifecycle (backup_key)"],
        ),
        (["tests/resilience/test_roll.py"], ["chaos (roll)"]),
        (["tests/machines/test_flows.py"], ["machines (flows)"]),
        (
            ["docs/tutoriel.md"],
            [
                "lifecycle (backup_key, environment, harmless, installed, "
                "next_year, refusals, tutorial, up)"
            ],
        ),
        (["un/nouveau/fichier"], [name for name in stages.STAGES if name not in QUICK]),
    ],
)
def test_changed_adds_what_is_concerned_to_the_quick_stages(monkeypatch, sources, paths, more):
    """What it adds runs with its slow tests, and never on the operator's cluster."""
    monkeypatch.setattr(changes, "since", lambda *_: paths)
    monkeypatch.setattr(selection, "_impossible", dict)
    wanted = selection.select(["--changed", "main"])

    assert [*map(str, wanted.runs)] == QUICK + more
    assert all("not variant" in run.marker for run in wanted.runs[len(QUICK) :])
    assert wanted.has_slow_tests == bool(more)


@pytest.mark.parametrize(
    ("words", "is_quick"),
    [
        ([], True),
        (["--ci"], True),
        (["pgbouncer"], True),
        (["multidc"], False),
        (["--ci", "multidc"], False),
        (["--complet", "etcd"], False),
    ],
)
def test_only_quick_tests_share_a_cluster_in_the_default_replication_mode(words, is_quick):
    """The others are written for an asynchronous remote replica."""
    assert selection.select(words).is_quick == is_quick


@pytest.mark.parametrize(
    ("path", "cluster"),
    [
        ("docs/mesures.md", False),
        ("tests/unit/base/test_lock.py", False),
        ("tests/backup/test_deleted.py", False),
        ("docs/pooler.md", True),
        ("citadelle/lab/verify/runner.py", True),
    ],
)
def test_changed_starts_a_cluster_only_for_what_it_can_show(monkeypatch, sources, path, cluster):
    monkeypatch.setattr(changes, "since", lambda *_: [path])
    wanted = selection.select(["--changed", "main"])

    assert [run.stage for run in wanted.static] == [*stages.STATIC]
    assert bool(wanted.shared or wanted.apart) == cluster
    assert selection.select(["--ci", "--changed", "main"]).shared


def test_every_stage_has_an_estimate():
    assert {*selection.MINUTES} == {*stages.STAGES}


def test_changes_include_renamed_uncommitted_and_untracked_files(tmp_path):
    """Both names of a renamed file count, and ignored files do not."""

    def git(*words):
        identity = ("-c", "user.name=a", "-c", "user.email=a@example.org")
        subprocess.run(["git", "-C", tmp_path, *identity, *words], check=True, capture_output=True)

    for name in ("same", "edited", "old", ".gitignore"):
        (tmp_path / name).write_text(f"{name}\nignored\n" if name == ".gitignore" else name)
    git("init")
    git("add", ".")
    git("commit", "-m", "first")
    git("mv", "old", "new")
    git("commit", "-m", "second")
    for name in ("edited", "été", "ignored"):
        (tmp_path / name).write_text("changed")

    assert changes.since("HEAD~1", tmp_path) == ["edited", "new", "old", "été"]
    with pytest.raises(CitadelleError, match="n'est pas un commit"):
        changes.since("same", tmp_path)


@pytest.mark.parametrize(
    "words",
    ["--changed", "--changed --dry-run", "--changed=", "--changed a --complet", "--changed=a etcd"],
)
def test_changed_refuses_an_ambiguous_command_line(monkeypatch, reports, words):
    assert play(monkeypatch, nox := Nox(), *words.split()) == 2
    assert nox.ran == []


def test_dry_run_names_the_stages_and_runs_none(monkeypatch, reports, capsys):
    """It says which file selects everything, and leaves the last report alone."""
    monkeypatch.setattr(changes, "since", lambda *_: ["tasks.py", "README.md"])

    assert play(monkeypatch, nox := Nox(), "--changed=main", "--dry-run") == 0
    output = capsys.readouterr().out
    assert "toutes les étapes : tasks.py." in output
    assert "lifecycle" in output
    assert (nox.ran, (reports / "verify.json").exists()) == ([], False)


@pytest.mark.parametrize("code", [0, 1])
def test_logs_are_kept_only_for_a_failed_stage(monkeypatch, reports, code):
    """The report says where they are."""
    nox = Nox({"lifecycle": code}, lifecycle=junit(tests=1))

    def run(argv, environment, *_):
        files.replace(Path(environment[sandbox.LOGS_VARIABLE], "test_up.log"), b"journal")
        return nox.run(argv, environment)

    monkeypatch.setattr(watchdog, "run", run)
    runner.main(["lifecycle"])

    assert (reports / "verify/lifecycle/journaux/test_up.log").exists() == bool(code)
    assert rows(reports) == [
        ("lifecycle", "code 1 ; voir reports/verify/lifecycle/journaux" * code)
    ]


def test_hung_stage_is_ended_with_its_children(monkeypatch, tmp_path):
    """They ignore SIGINT, and still run when the logs are taken."""
    monkeypatch.setattr(watchdog, "GRACE_SECONDS", 0.1)
    os.mkfifo(pipe := tmp_path / "pipe")
    argv = ["sh", "-c", 'trap "" INT; sleep 3600 > "$0" & wait', str(pipe)]
    readers = []

    assert watchdog.run(argv, {}, 0.1, lambda: readers.append(pipe.open())) is None
    with readers[0] as reader:
        assert reader.read() == ""  # the read ends once the writer has exited


def test_output_and_code_pass_through(capfd):
    assert watchdog.run(["sh", "-c", "echo a; echo b >&2; exit 3"], {}, 600, pytest.fail) == 3
    assert capfd.readouterr().out == "a\nb\n"


def test_hung_stage_fails_and_the_next_one_runs(monkeypatch, reports):
    """The report says that it was stopped."""
    assert play(monkeypatch, Nox({"lint": None}), "lint", "types", "--timeout=2") == 1
    (_, problem), following = rows(reports)
    assert problem.endswith("arrêtée")
    assert following == ("types", "")

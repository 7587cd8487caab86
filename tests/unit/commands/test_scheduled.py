"""Test the options that scripts use: ``--json`` for the checks, and ``--dry-run``."""

import inspect
import json
from datetime import UTC, datetime

import pytest
from invoke.parser import Parser
from invoke.program import Program

from citadelle import pki
from citadelle.apply.procedures import update
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import HOME_VARIABLE, Home
from citadelle.clients import engine
from citadelle.commands import backups
from citadelle.deploy.images.indexes import Index
from citadelle.deploy.images.packages import Update
from citadelle.machines import fitness
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import HERE
from tasks import namespace

DAY = datetime(2026, 1, 2, tzinfo=UTC)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    home = Home(tmp_path_factory.mktemp("site"))
    env.create(home)
    env.create_inventory(home)
    pki.ensure(Cluster.load(home))
    return home


@pytest.fixture
def run(site, monkeypatch, capsys):
    """Return a function that runs a command, and returns its exit code and its output."""
    monkeypatch.setenv(HOME_VARIABLE, str(site.path))
    monkeypatch.setattr(engine, "require", lambda: None)

    def command(line):
        capsys.readouterr()
        try:
            Program(namespace=namespace).run(["invoke", *line.split()])
        except SystemExit as ended:
            return ended.code, capsys.readouterr()
        return 0, capsys.readouterr()

    return command


def json_of(run, line, code):
    """Return a command's JSON, and check its exit code both with and without ``--json``."""
    found, output = run(f"{line} --json")
    assert (found, run(line)[0]) == (code, code)
    return json.loads(output.out)


def finding(result):
    """Return a check that prints a step, then returns or raises ``result``."""

    def check(_cluster, steps):
        with steps.step("Contrôle"):
            if isinstance(result, Exception):
                raise result
            return result

    return check


def test_certs_check_lists_its_problems(run):
    assert json_of(run, "certs.check", 0) == {"problems": []}
    assert json_of(run, "certs.check --days 9999", 1)["problems"]


@pytest.mark.parametrize(("problems", "code"), [([], 0), (["un fichier manque"], 1)])
def test_backup_check_lists_its_problems(run, monkeypatch, problems, code):
    monkeypatch.setattr(backups, "_check", finding(problems))

    assert json_of(run, "backup.check", code) == {"problems": problems}


def test_error_leaves_standard_output_empty(run, monkeypatch):
    monkeypatch.setattr(backups, "_check", finding(CitadelleError("dépôt arrêté")))
    code, output = run("backup.check --json")

    assert (code, output.out) == (2, "")
    assert "dépôt arrêté" in output.err


@pytest.mark.parametrize(("problems", "code"), [([], 0), (["port pris"], 1)])
def test_machines_check_lists_each_machine(run, monkeypatch, problems, code):
    found = {HERE: fitness.Fitness(problems, warnings=["MTU"])}
    monkeypatch.setattr(fitness, "check", finding(found))

    assert json_of(run, "machines.check", code) == {
        "machines": [{"name": HERE.name, "problems": problems, "warnings": ["MTU"]}]
    }


def test_update_check_lists_newer_packages(run, monkeypatch):
    found = update.AvailableUpdates({Update("libc6", "1", "2", True): ["etcd"]}, True, False)
    monkeypatch.setattr(update, "find_updates", finding(found))

    assert json_of(run, "update --check", 1) == {
        "images_outdated": True,
        "containers_outdated": False,
        "packages": [
            {
                "name": "libc6",
                "installed": "1",
                "available": "2",
                "security": True,
                "images": ["etcd"],
            }
        ],
        "indexes": [],
    }


@pytest.mark.parametrize(("expired", "code"), [(False, 0), (True, 2)])
def test_update_check_lists_the_indexes(run, monkeypatch, expired, code):
    found = update.AvailableUpdates({}, False, False, [Index("forky", DAY, DAY, expired)])
    monkeypatch.setattr(update, "find_updates", finding(found))
    day = DAY.isoformat()

    assert json_of(run, "update --check", code)["indexes"] == [
        {"suite": "forky", "date": day, "valid_until": day, "expired": expired}
    ]


def test_update_refuses_json_without_check(run):
    code, output = run("update --json")

    assert (code, output.out) == (2, "")
    assert "--json demande --check" in output.err


@pytest.mark.parametrize(
    "name",
    [
        one
        for one in namespace.task_names
        if "plan" in inspect.signature(namespace[one].body).parameters
    ],
)
def test_dry_run_means_plan(name):
    [task] = [one for one in namespace.to_contexts() if one.name == name]
    required = ["x" for _ in task.positional_args]
    (parsed,) = Parser([task]).parse_argv([task.name, *required, "--dry-run"])

    assert parsed.as_kwargs["plan"] is True

"""Test the help, and the name of the program in what is printed."""

import subprocess
import sys

import pytest
from invoke.collection import Collection
from invoke.tasks import Task

from citadelle.base import program
from citadelle.base.progress import console, table
from citadelle.base.workspace import ROOT
from citadelle.commands import usage
from citadelle.commands.__main__ import CitadelleProgram
from tasks import namespace


@pytest.fixture(autouse=True)
def _restore_program_name():
    yield
    program.set_name(program.INVOKE, ())


@pytest.fixture
def citadelle(capsys):
    """Run the installed command's parser; return its exit code and what it printed."""

    def run(*argv):
        with pytest.raises(SystemExit) as ended:
            CitadelleProgram(namespace=namespace).run(["citadelle", *argv])
        return ended.value.code, "".join(capsys.readouterr())

    return run


def test_every_task_has_one_job():
    """A new top-level task or group must be added to `usage.TOPICS`."""
    jobs = usage.by_topic(namespace)

    assert jobs.get(usage.OTHERS) is None
    assert sorted(name for names in jobs.values() for name in names) == sorted(namespace.task_names)


def test_forgotten_task_is_still_shown():
    """A task without a topic is listed under `usage.OTHERS`."""
    tasks = Collection(Task(lambda _: None, name="nouvelle"))

    assert usage.by_topic(tasks) == {usage.OTHERS: ["nouvelle"]}


def test_help_is_grouped(citadelle):
    """Running the program without arguments shows the same help."""
    code, said = citadelle()

    assert (code, said) == citadelle("--help")
    assert said.index("Surveiller") < said.index("  status ") < said.index("Bases et rôles")
    assert "invoke " not in said


@pytest.mark.parametrize("name", sorted(namespace.task_names))
@pytest.mark.lengthy
def test_help_of_a_task(citadelle, name):
    """The examples also use the name of the installed program."""
    code, said = citadelle(name, "--help")

    assert (code, said.startswith(f"Usage : citadelle {name}")) == (0, True)
    assert "invoke" not in said


@pytest.mark.parametrize(
    ("name", "line"),
    [
        ("restore", '  citadelle restore --aside --to "2026-12-17 10:41"'),
        ("restore", '  citadelle restore --to "hier 18 h"'),
        ("upgrade", "  citadelle upgrade --to 18 --rehearse"),
        ("roll", "  citadelle roll --node pgbouncer1"),
        (
            "db.dump",
            '  citadelle db.dump dpi --at "hier 18 h" --recipient recette.pub'
            " --mask dpi.masque.yml",
        ),
        ("rotate", "Usage : citadelle rotate [OPTIONS]"),
        ("machines.reboot", "Usage : citadelle machines.reboot [MACHINE] [OPTIONS]"),
        ("db.clone", "Usage : citadelle db.clone SOURCE NAME [OPTIONS]"),
    ],
)
def test_examples_and_usage_are_whole_lines(citadelle, name, line):
    assert line in citadelle(name, "--help")[1].splitlines()


@pytest.mark.parametrize(
    ("name", "flags"),
    [
        ("restore", "-i, --timeline=NOMBRE"),
        ("stress", "-d, --duration=NOMBRE"),
        ("psql", "-c, --command=VALEUR"),
        ("db.add", "--pool-size=VALEUR"),
        ("up", "-y, --yes"),
    ],
)
def test_option_shows_whether_it_takes_a_value(citadelle, name, flags):
    assert f"\n  {flags}  " in citadelle(name, "--help")[1]


@pytest.mark.parametrize(
    ("typed", "meant"),
    [("cert", "certs"), ("roll --pendng", "--pending"), ("--verison", "--version")],
)
def test_nearest_spelling_is_suggested(citadelle, typed, meant):
    """The typos are in a group's default task, a task's option and a global option."""
    code, said = citadelle(*typed.split())

    assert (code, f"(voulez-vous dire {meant} ?)" in said) == (2, True)
    assert "« citadelle --list »" in said


@pytest.mark.parametrize(
    ("written", "shown"),
    [
        (
            "« invoke up », puis ./bootstrap invoke db.add",
            "« citadelle up », puis citadelle db.add",
        ),
        ("base « invoke » ou « invoke upper »", "base « invoke » ou « invoke upper »"),
        (
            "ce qu'« invoke up » lit d'« invoke up »",
            "ce que « citadelle up » lit de « citadelle up »",
        ),
        ("/srv/invoke up", "/srv/invoke up"),
    ],
)
def test_only_commands_are_renamed(written, shown):
    """Commands are also renamed in the cells of a table."""
    program.set_name("citadelle", ["up", "db.add"])
    grid = table("", "")
    grid.add_row(written)
    with console.capture() as printed:
        console.print(written)
        console.print(grid)

    assert printed.get().count(shown) == 2


def test_list_imports_no_command_s_code():
    """Each of these libraries would slow every command."""
    argv = [sys.executable, "-c", "import sys, tasks; print(*sys.modules)"]
    done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=True)

    assert {"cryptography", "httpx", "jinja2", "psycopg"} & {*done.stdout.split()} == set()

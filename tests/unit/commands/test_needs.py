"""Test which commands run together, with real processes, real locks and two workstations."""

import inspect
import os
import pty
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest
from invoke.context import Context
from invoke.exceptions import Exit

import tasks
from citadelle import pki
from citadelle.apply.components import teardown
from citadelle.apply.record import conflicts
from citadelle.base.errors import BusyError
from citadelle.base.needs import LOADER
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import HOME_VARIABLE, ROOT, Home
from citadelle.clients import locks
from citadelle.clients.ssh import operator_lock
from citadelle.commands.needs import NEEDS
from citadelle.model.topology.inventory import HERE
from tests.operator import Started, environment

URGENT = ("failover", "dr.promote", "etcd.repair", "restore", "start", "restart", "up")


class Team:
    """Two folders of one cluster, and the folder of the machine that holds its locks."""

    def __init__(self, home, folder):
        self.here, self.there = (Home(shutil.copytree(home.path, folder / n)) for n in "ab")
        self.place = folder / "place"
        self.place.mkdir()
        self.stack = ExitStack()

    def start(self, *words):
        """Start a command in another process, from the colleague's folder."""
        argv = [sys.executable, "-um", "tests.unit.commands._holder", operator_lock.PLACE, *words]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        process = subprocess.Popen(
            argv, 1, cwd=ROOT, env=environment(self.there), encoding="utf-8", **pipes
        )
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        command = Started(process)
        command.until("started")
        return command

    def hold(self, command, *databases, home=None):
        """Hold a command's locks in this process."""
        return locks.running(home or self.here, command.split()[0], NEEDS[command], databases)


@pytest.fixture
def team(certified_cluster, tmp_path, monkeypatch):
    found = Team(certified_cluster.home, tmp_path)
    place = shlex.quote(str(found.place))
    monkeypatch.setattr(operator_lock, "PLACE", f"place={place}")
    with found.stack:
        yield found


def refused_by(lock):
    """Return the task that stands in the way, or None."""
    try:
        with lock:
            return None
    except BusyError as busy:
        return busy.holder.partition(" »")[0].removeprefix("« invoke ")


def send(command, line, answer):
    command.process.stdin.write(f"{line}\n")
    command.until(answer)


def test_every_command_declares_its_needs_and_takes_them():
    names = {
        aliases[0] if aliases else name for name, aliases in tasks.namespace.task_names.items()
    }
    assert names == {row for row in NEEDS if " " not in row}
    for row in filter(NEEDS.get, NEEDS):
        module = inspect.getmodule(tasks.namespace[row.split()[0]].body)
        assert f'"{row}"' in inspect.getsource(module).replace(f'name="{row}"', "")


def test_every_question_gives_way_to_urgent_commands():
    asking = [p.name for p in (ROOT / "citadelle").rglob("*.py") if b" input(" in p.read_bytes()]
    assert asking == ["shared.py"]


def test_long_work_only_excludes_what_uses_the_same_resource(team):
    for words in (["db.dump --recipient"], ["db.load", "dpi"], ["backup.export"], ["backup"]):
        team.start(*words).process.send_signal(signal.SIGSTOP)

    for command in (*URGENT, "switchover", "backup", "certs", "certs.renew", "restore --aside"):
        for home in (team.here, team.there):
            assert refused_by(team.hold(command, home=home)) is None
    assert refused_by(team.hold("restore --plan")) is None
    assert refused_by(team.hold("db.drop", "autre")) is None
    assert refused_by(team.hold("db.drop", "dpi")) == "db.load"
    assert refused_by(team.hold("db.clone")) == "db.load"
    assert refused_by(team.hold("db.dump --recipient")) == "db.dump"
    assert refused_by(team.hold("rotate --backup-key")) == "backup.export"


def test_changes_of_the_nodes_exclude_each_other_until_one_is_killed(team):
    first = team.start("restart")
    for command in ("failover", "chaos.run", "db.password", "db.load", "restore --plan"):
        assert refused_by(team.hold(command)) == "restart"

    first.process.kill()
    wait_until(lambda: "tenu" if any(team.place.iterdir()) else None, "Verrous rendus", 30)
    assert refused_by(team.hold("destroy")) is None
    assert not [*team.place.iterdir()]


def test_another_cluster_of_the_machine_has_its_own_locks(team, monkeypatch):
    team.start("roll")
    monkeypatch.setattr(pki, "fingerprint", lambda _: "other")
    assert refused_by(team.hold("roll")) is None


def test_nodes_are_locked_when_no_directory_can_be_created(team):
    """An outage may come from a full disk."""
    obstacle = team.place / "citadelle-verrou-nodes"
    obstacle.symlink_to("absent/absent")
    request = operator_lock.Request("failover", ["-nodes"])
    with operator_lock.acquire([HERE], request):
        assert refused_by(operator_lock.acquire([HERE], request)) == "failover"
        obstacle.unlink()
        assert refused_by(operator_lock.acquire([HERE], request)) == "failover"
    assert refused_by(operator_lock.acquire([HERE], request)) is None


def test_urgent_command_cancels_a_question_even_if_its_process_is_suspended(team):
    asking = team.start("destroy")
    send(asking, "ask", "question")
    asking.process.send_signal(signal.SIGSTOP)
    for command in ("certs", "up", "failover"):
        assert refused_by(team.hold(command, home=team.there)) is None

    asking.process.send_signal(signal.SIGCONT)
    send(asking, "oui", "perdu son tour (« invoke up »")
    assert asking.end() == 2


def test_question_keeps_its_turn_unless_the_folder_changes(team):
    asking = team.start("restore")
    send(asking, "ask", "question")
    assert refused_by(team.hold("roll")) == "restore"
    assert refused_by(team.hold("backup")) is None
    send(asking, "oui", "done")
    assert refused_by(team.hold("failover")) == "restore"
    assert refused_by(team.hold("secrets.set", home=team.there)) == "restore"

    send(asking, "ask", "question")
    assert refused_by(team.hold("secrets.set", home=team.there)) is None
    send(asking, "oui", "a pu changer ce dossier")


def test_load_stops_for_the_restore_of_a_database(team):
    load = team.start("db.load", "dpi")
    with team.hold("restore --base", home=team.there), locks.holding(LOADER, locks.database("dpi")):
        assert load.end() == 2
    assert "laissé la place à « invoke restore »" in load.said


def test_last_step_of_a_load_waits_and_never_refuses_an_urgent_command(team, monkeypatch):
    load = team.start("db.load")
    with team.hold("restart"):
        send(load, "declare", "attend la fin de « invoke restart »")
    load.until("done")

    assert refused_by(team.hold("failover")) is None
    monkeypatch.setattr(locks, "BRIEF_SECONDS", 0)
    assert refused_by(team.hold("roll")) == "db.load"
    assert refused_by(team.hold("up", home=team.there)) is None


def test_only_an_operator_on_a_terminal_is_asked(team, monkeypatch):
    stopped, down = [], tasks.namespace["down"]
    monkeypatch.setenv(HOME_VARIABLE, str(team.here.path))
    monkeypatch.setattr(conflicts, "refuse_older_tool", lambda _: None)
    monkeypatch.setattr(teardown, "down", stopped.append)
    down(Context())
    keyboard, terminal = pty.openpty()
    team.stack.callback(os.close, keyboard)
    with (
        os.fdopen(terminal) as stdin,
        os.fdopen(os.dup(terminal), "w") as stdout,
        monkeypatch.context() as patch,
    ):
        patch.setattr(sys, "stdin", stdin)
        patch.setattr(sys, "stdout", stdout)
        down(Context(), yes=True)
        os.write(keyboard, b"non\noui\n")
        with pytest.raises(Exit, match="Rien n'a été touché"):
            down(Context())
        assert len(stopped) == 2
        down(Context())
    assert len(stopped) == 3


@pytest.mark.parametrize(("launcher", "asked"), [("exec ", True), ("", False)])
def test_a_script_started_by_hand_is_not_asked(tmp_path, launcher, asked):
    """`exec` gives the command the terminal's job, as an interactive shell and ./bootstrap do."""
    program = "from citadelle.commands import shared; raise SystemExit(10 + shared.is_attended())"
    script = tmp_path / "maintenance.sh"
    script.write_text(f'{launcher}"$PYTHON" -c "{program}" down\nexit $?\n')
    keyboard, terminal = pty.openpty()
    with os.fdopen(keyboard), os.fdopen(terminal):
        argv = ["setsid", "--ctty", "--wait", "sh", script]
        variables = os.environ | {"PYTHON": sys.executable}
        code = subprocess.call(argv, stdin=terminal, stdout=terminal, env=variables, cwd=ROOT)
    assert code == 10 + asked

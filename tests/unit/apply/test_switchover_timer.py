"""Test the switchover's dead man's switch in a local shell, with a psql that only logs."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

import pytest

from citadelle.apply.switchover import resume_timer
from citadelle.apply.switchover.resume_timer import (
    ARMED,
    DISARM,
    LIMIT_SECONDS,
    TIMER,
    Timers,
    timer_arguments,
)
from citadelle.base.workspace import ROOT
from citadelle.clients.pgbouncer import Database
from tests.unit.factory import CLUSTER

TOKEN = "0123"
DATABASES = ("app", "app_ro")
SECONDS = 20


@pytest.fixture
def fake_bin(tmp_path: Path) -> Path:
    """Return a folder with a `psql` that logs its commands and a `sleep` that returns at once."""
    tool(tmp_path, "sleep", "exit 0")
    tool(
        tmp_path,
        "psql",
        'for last; do case $last in --command=*) echo "$last" >> "$LOG";; esac; done',
    )
    return tmp_path


def tool(fake_bin: Path, name: str, script: str) -> None:
    """Write a fake program into the folder."""
    path = fake_bin / name
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o700)


def sh(fake_bin: Path, script: str, *arguments: str) -> int:
    """Run a script with the fake programs first on PATH, and return its exit code."""
    path = f"{fake_bin}:{os.environ['PATH']}"
    environment = {"PATH": path, "LOG": str(fake_bin / "log"), "FILE": str(fake_bin / "token")}
    argv = ["/bin/sh", "-c", script, "garde", *arguments]
    return subprocess.run(argv, env=environment, timeout=SECONDS, check=False).returncode


def timer(fake_bin: Path) -> int:
    """Let a timer run to its end."""
    databases = [Database("pgbouncer1", name, False, False) for name in DATABASES]
    _, *arguments = timer_arguments(Timers(CLUSTER.topology, TOKEN), databases, "pgbouncer1", 3)
    return sh(fake_bin, TIMER, str(fake_bin / "token"), *arguments)


def psql_commands(fake_bin: Path) -> list[str]:
    """Return what psql was told."""
    log = fake_bin / "log"
    return log.read_text().splitlines() if log.exists() else []


def test_expired_timer_resumes_each_database(fake_bin: Path) -> None:
    """A timer that is not disarmed resumes each database and removes its token."""
    timer(fake_bin)

    assert psql_commands(fake_bin) == [f"--command=RESUME {name}" for name in DATABASES]
    assert not (fake_bin / "token").exists()


def test_disarmed_does_not_fire(fake_bin: Path) -> None:
    """After a successful command, the timer must not undo an operator's later PAUSE."""
    tool(fake_bin, "sleep", 'rm -f "$FILE"')
    timer(fake_bin)

    assert psql_commands(fake_bin) == []


def test_taken_over_does_not_fire(fake_bin: Path) -> None:
    """The token now belongs to another command."""
    tool(fake_bin, "sleep", 'echo "autre 1" > "$FILE"')
    timer(fake_bin)

    assert psql_commands(fake_bin) == []
    assert (fake_bin / "token").read_text() == "autre 1\n"


def test_running_timer_keeps_its_place(fake_bin: Path) -> None:
    """Of two concurrent commands, the second is refused and the first keeps its token."""
    mine = f"autre {os.getpid()}\n"
    (fake_bin / "token").write_text(mine)

    assert timer(fake_bin) == 3
    assert (psql_commands(fake_bin), (fake_bin / "token").read_text()) == ([], mine)


def test_token_of_a_dead_timer_does_not_count(fake_bin: Path) -> None:
    """A timer that was killed with its container cannot block for ever."""
    with subprocess.Popen(["/bin/true"]) as gone:
        gone.wait()
    (fake_bin / "token").write_text(f"autre {gone.pid}\n")
    timer(fake_bin)

    assert len(psql_commands(fake_bin)) == len(DATABASES)


def test_refused_resume_is_tried_again(fake_bin: Path) -> None:
    """A PgBouncer that is slow to answer must still be resumed."""
    tool(fake_bin, "psql", 'echo x >> "$LOG"; [ "$(wc -l < "$LOG")" -ge 3 ]')
    timer(fake_bin)

    assert len(psql_commands(fake_bin)) == 3


@pytest.mark.parametrize("said", ["database app is not paused", "no such database: app"])
def test_not_paused_is_not_tried_again(fake_bin: Path, said: str) -> None:
    """Retrying is useless when the database is not paused or no longer exists."""
    tool(fake_bin, "psql", f'echo x >> "$LOG"; echo "ERROR:  {said}" >&2; exit 1')
    timer(fake_bin)

    assert len(psql_commands(fake_bin)) == 1


def test_connection_lost_halfway_is_tried_again(fake_bin: Path) -> None:
    """A harmless error earlier in the output must not hide the lost connection."""
    said = "ERROR:  database app is not paused\nconnection to server was lost"
    tool(fake_bin, "psql", f'[ -e "$LOG" ] || echo "{said}" >&2; echo x >> "$LOG"')
    timer(fake_bin)

    assert len(psql_commands(fake_bin)) == 2


def test_armed_sees_a_living_timer(fake_bin: Path) -> None:
    (fake_bin / "token").write_text(f"{TOKEN} {os.getpid()}\n")

    assert sh(fake_bin, ARMED, str(fake_bin / "token"), TOKEN) == 0


@pytest.mark.parametrize("content", ["", "autre 1\n", f"{TOKEN} 999999999\n"])
def test_missing_foreign_or_dead_timer_is_not_armed(fake_bin: Path, content: str) -> None:
    """The cases are a missing file, another command's timer and a timer that has died."""
    if content:
        (fake_bin / "token").write_text(content)

    assert sh(fake_bin, ARMED, str(fake_bin / "token"), TOKEN) != 0


@pytest.mark.parametrize(("held", "left"), [(TOKEN, False), ("autre", True)])
def test_disarm_removes_its_own_token(fake_bin: Path, held: str, left: bool) -> None:
    (fake_bin / "token").write_text(f"{held} 1\n")

    assert sh(fake_bin, DISARM, str(fake_bin / "token"), TOKEN) == 0
    assert (fake_bin / "token").exists() == left


def test_disarm_succeeds_without_a_timer(fake_bin: Path) -> None:
    """Disarming succeeds when no timer is armed."""
    assert sh(fake_bin, DISARM, str(fake_bin / "token"), TOKEN) == 0


def test_timer_knows_its_own_databases() -> None:
    """Each timer gets only its own pooler's databases, and no secret in its arguments."""
    databases = [Database(pooler, "app", False, False) for pooler in ("pgbouncer1", "pgbouncer2")]
    arguments = timer_arguments(Timers(CLUSTER.topology, TOKEN), databases, "pgbouncer1")

    assert arguments[1:3] == [TOKEN, str(resume_timer.TIMER_SECONDS)]
    assert arguments[5:] == ["--command=RESUME app"]
    secrets = [s.reveal() for s in CLUSTER.settings.secrets().values()]
    assert not any(secret in argument for secret in secrets for argument in arguments)


def test_limit_is_not_above_the_login_timeout() -> None:
    """A client that connects at the start of a pause must not time out while it waits."""
    template = (ROOT / "config" / "pgbouncer" / "pgbouncer.ini.j2").read_text()
    found = re.search(r"^client_login_timeout = (\d+)$", template, re.MULTILINE)

    assert found is not None
    assert resume_timer.TIMER_SECONDS < LIMIT_SECONDS <= int(found[1])

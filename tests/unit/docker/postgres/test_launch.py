"""Test the command line that docker/postgres/launch.py gives PostgreSQL, and its lock file."""

from __future__ import annotations

import multiprocessing
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from postgres import launch

from citadelle.model.settings import ALWAYS_PRELOADED

PINS = ["-c", "archive_command=", "-c", 'search_path="$user", public']


@pytest.mark.parametrize(
    ("asked", "mode"),
    [
        (["-D", "/data", "--config-file=/data/postgresql.conf", "--port=5432"], []),
        (["-D", "/data", "-C", "archive_command"], []),
        (["--single", "-F", "-D", "/data", "template1"], ["--single"]),
    ],
)
def test_pinned_options_come_between_the_mode_and_other_options(
    asked: list[str], mode: list[str]
) -> None:
    """The caller's options come last, since Patroni overrides archive_command for a repair."""
    fixed = {"archive_command": "", "search_path": '"$user", public'}

    assert launch.pinned(asked, fixed) == [*mode, *PINS, *asked[len(mode) :]]


def test_only_optional_libraries_may_be_absent(tmp_path):
    """A former primary restarts in its old image, with the new image's patroni.yml."""
    (tmp_path / "pg_cron.so").touch()
    fixed = {"shared_preload_libraries": "pgaudit,pg_cron,credcheck", "ssl": "on"}

    assert launch.loadable(fixed, tmp_path) == fixed | {
        "shared_preload_libraries": "pgaudit,pg_cron"
    }
    assert {*ALWAYS_PRELOADED} == launch.REQUIRED


@pytest.mark.parametrize(
    ("content", "kept"),
    [
        (b"", False),
        (b"\0" * 96, False),
        (b"\n", False),
        (b"41\n/var/lib/citadelle/pgdata\n", True),
        # A server in single-user mode writes a negative pid.
        (b"-41\n/var/lib/citadelle/pgdata\n", True),
    ],
)
def test_lock_is_removed_only_if_it_names_no_process(tmp_path, content, kept):
    """PostgreSQL itself checks whether that process runs, and a missing file is not an error."""
    lock = tmp_path / "postmaster.pid"
    launch.remove_garbled_lock(lock)
    lock.write_bytes(content)
    launch.remove_garbled_lock(lock)

    assert lock.exists() is kept


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # the server outlives its Popen
def test_start_waits_for_its_own_postmaster(tmp_path):
    """The file of a crashed postmaster also says « ready »."""
    status, (patroni, pipe) = tmp_path / "postmaster.pid", multiprocessing.Pipe()
    status.write_text("1\n/data\nready   \n")
    script = r'sleep 0.1; printf "$$\n/data\nready   \n" > "$1/postmaster.pid"; exec sleep 60'
    patroni.send(True)
    patroni.send(True)

    launch.start_detached(pipe, ["sh", "-c", script, "-D", str(tmp_path)], {})
    session = os.getsid(pid := patroni.recv())
    os.kill(pid, signal.SIGKILL)

    assert int(status.read_text().split()[0]) == pid == session


def test_patroni_is_told_of_a_failed_start(tmp_path):
    """It would otherwise wait for ever for the process number."""
    patroni, pipe = multiprocessing.Pipe()
    patroni.send(True)

    with pytest.raises(FileNotFoundError):
        launch.start_detached(pipe, [str(tmp_path / "absent")], {})

    assert patroni.poll()
    with pytest.raises(EOFError):
        patroni.recv()


def test_nothing_starts_while_patroni_stops(tmp_path):
    patroni, pipe = multiprocessing.Pipe()
    patroni.send(False)

    launch.start_detached(pipe, [str(tmp_path / "absent")], {})

    with pytest.raises(EOFError):
        patroni.recv()


def test_server_that_patroni_does_not_acknowledge_is_killed(tmp_path):
    patroni, pipe = multiprocessing.Pipe()
    command = ["sh", "-c", "exec sleep 60", "-D", str(tmp_path)]

    with ThreadPoolExecutor() as pool, patroni:
        pool.submit(launch.start_detached, pipe, command, {})
        patroni.send(True)
        pid = patroni.recv()

    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)

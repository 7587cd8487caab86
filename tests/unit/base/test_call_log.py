"""Test what the log of a command keeps, what it leaves out, and how it stays bounded."""

from __future__ import annotations

import errno
import importlib
import os
import stat
import subprocess

import psycopg
import pytest

from citadelle.base import call_log, log_file, redaction
from citadelle.base.call_log import ignoring, logger
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine, postgres, ssh
from citadelle.model.topology.inventory import HERE
from tests import operator
from tests.unit import factory

PLANTED = "Durand1850799"


@pytest.fixture
def home(tmp_path):
    return Home(tmp_path)


@pytest.fixture
def logged(home):
    """A function that returns the lines that are on disk so far, without their times."""

    def lines():
        [text] = log_file.latest(home, 1).values()
        return [line.partition(" ")[2] for line in text.splitlines()]

    with log_file.recording("up"):
        log_file.keep(home)
        yield lines


def run_command(home, task="up"):
    with log_file.recording(task):
        logger.info("une ligne")
        log_file.keep(home)


def test_ignored_timeout_and_refusal_differ(logged):
    with ignoring(CitadelleError):
        ssh.run(HERE, "exec sleep 5", seconds=0.01)
    with ignoring(CitadelleError):
        ssh.run(HERE, f"echo {PLANTED}: Permission denied >&2; exit 1")

    late, late_ignored, refused, refused_ignored = logged()
    assert late.startswith("SSH cette machine commande : échec, UnreachableError")
    assert "pas de réponse" in late_ignored
    assert "Permission denied" in refused
    assert refused_ignored.startswith("erreur ignorée : CitadelleError")
    assert PLANTED not in refused + refused_ignored


def test_other_errors_are_not_ignored(logged):
    with pytest.raises(KeyError), ignoring(CitadelleError):
        raise KeyError(PLANTED)

    assert logged() == []


def test_sql_leaves_one_line_without_its_text_or_its_rows(logged, monkeypatch):
    error = f"ERROR:  duplicate key\nDETAIL:  Key (nom)=({PLANTED}) already exists."
    monkeypatch.setattr(engine.processes, "_execute", lambda *_: (3, b"", error.encode()))
    with pytest.raises(CitadelleError, match=PLANTED):
        postgres.run_sql(factory.CLUSTER.topology, "pg1", f"ALTER ROLE a PASSWORD '{PLANTED}'")

    [line] = logged()
    assert line.startswith("SQL pg1/postgres ALTER : échec, CitadelleError : docker exec")
    assert PLANTED not in line


def test_error_of_a_library_keeps_only_its_type_and_sqlstate(logged):
    with ignoring(psycopg.Error):
        raise psycopg.errors.UniqueViolation(PLANTED)

    assert logged()[0].startswith("erreur ignorée : UniqueViolation 23505 [")


def test_process_leaves_its_exit_code_and_no_argument(logged):
    with call_log.Process(["sh", "-c", f"echo {PLANTED}; exit 3"], stdout=subprocess.PIPE) as shell:
        shell.stdout.read()

    [line] = logged()
    assert line.startswith("processus sh : code 3, ")
    assert PLANTED not in line


def test_full_log_keeps_its_beginning_and_its_end(home, logged):
    for number in range(5000):
        logger.info("%d %s", number, "é" * 300)

    [path] = home.command_logs.iterdir()
    numbers = [int(line.split()[0]) for line in logged() if line[0].isdigit()]
    assert path.stat().st_size <= log_file.LARGEST_BYTES
    assert (numbers[0], numbers[-1]) == (0, 4999)
    assert numbers == sorted(set(numbers))
    assert path.read_bytes().count(log_file.OMISSION) == 1


def test_only_the_oldest_logs_are_deleted(home, monkeypatch):
    monkeypatch.setattr(log_file, "KEPT_FILES", 3)
    run_command(home, "a")
    (home.command_logs / "mes-notes.log").write_text("")
    for task in "bcde":
        run_command(home, task)

    names = sorted(path.name.rpartition("-")[2] for path in home.command_logs.iterdir())
    assert names == ["c.log", "d.log", "e.log", "notes.log"]


def test_log_is_private(home):
    run_command(home)

    [path] = home.command_logs.iterdir()
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert stat.S_IMODE(path.parent.stat().st_mode) == 0o700


def test_lines_that_a_full_disk_refused_are_written_later(logged, monkeypatch):
    def full(*_):
        raise OSError(errno.ENOSPC, "full")

    logger.info("avant")
    with monkeypatch.context() as disk:
        disk.setattr(os, "pwrite", full)
        logger.info("pendant")
    logger.info("après")

    assert logged() == ["avant", "pendant", "après"]


@pytest.mark.parametrize("link", ["build", "build/commandes"])
def test_no_link_is_followed_in_the_home_of_another_account(home, tmp_path, monkeypatch, link):
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    (home.path / link).parent.mkdir(exist_ok=True)
    (home.path / link).symlink_to(elsewhere)
    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)

    run_command(home)

    assert not list(elsewhere.iterdir())


@pytest.mark.parametrize("link", [os.symlink, os.link])
def test_link_to_another_file_is_not_read_as_a_log(home, link):
    run_command(home)
    home.env_file.write_text(PLANTED)
    link(home.env_file, home.command_logs / "29990101T000000.000000Z-up.log")

    [text] = log_file.latest(home, 10).values()
    assert text.endswith("une ligne\n")


def test_only_a_command_that_changes_something_leaves_a_file(home):
    assert operator.invoke(home, "env", "chaos.list").returncode == 0

    [(name, text)] = log_file.latest(home, 10).items()
    assert name.endswith("-env.log")
    assert "fin : code 0" in text.splitlines()[-1]


@pytest.mark.parametrize("position", [0, 3], ids=["before", "after"])
def test_debug_shows_any_command_without_the_values_of_its_options(home, position):
    words = ["trace", "--since", f"'{PLANTED}"]
    words.insert(position, "--debug")

    done = operator.invoke(home, *words)

    *shown, message = done.stderr.splitlines()
    assert (done.returncode, done.stdout) == (2, "")
    assert message.startswith("erreur : ")
    assert "début : trace --since, Citadelle" in shown[0]
    assert "fin : code 2" in shown[-1]
    assert PLANTED not in "".join(shown)


@pytest.mark.parametrize(
    ("words", "kept"),
    [
        (["trace", "--kind", PLANTED], "« [masqué] » : attendu"),
        (["logs", "--since", "1h", "--follow"], "--follow la suite : choisissez l'un."),
        (["upgrade"], "Choisissez : --to VERSION [--rehearse], --keep ou --back."),
    ],
)
def test_log_says_why_a_command_failed(home, words, kept):
    done = operator.invoke(home, "--debug", *words)

    [reason] = [line for line in done.stderr.splitlines()[:-1] if kept in line]
    assert PLANTED not in reason


@pytest.mark.parametrize(
    ("message", "kept"),
    [
        (
            f"« {PLANTED} » est déjà déclarée : prenez un autre nom.",
            "« [masqué] » est déjà déclarée : prenez un autre nom.",
        ),
        (
            f"Réplicas : toujours pas après 60 s (dernier état : {PLANTED} est mort, timed out).",
            "Réplicas : toujours pas après 60 s (dernier état : [masqué] timed out).",
        ),
        (
            "Réplicas : toujours pas après 60 s (dernier état : pg2, pg3).",
            "Réplicas : toujours pas après 60 s (dernier état : pg2, pg3).",
        ),
        (
            f".env : PG_PORT : « {PLANTED} » est déjà déclarée : prenez un autre nom. (ligne 67)",
            ".env : PG_PORT : « [masqué] » est déjà déclarée : prenez un autre nom. (ligne 67)",
        ),
        (
            "« 1850799 » est déjà déclarée : prenez un autre nom.",
            "« [masqué] » est déjà déclarée : prenez un autre nom.",
        ),
    ],
)
def test_message_keeps_our_words_and_no_value(message, kept):
    for module in ("base.waiting", "commands.db.transfers"):
        importlib.import_module(f"citadelle.{module}")

    assert redaction.own_words(message) == kept

"""Test the draft, --accept and --check of db.mask, on a catalog that is given."""

from pathlib import Path

import pytest
from invoke.program import Program

import tasks
from citadelle.clients.patroni import Patroni
from citadelle.commands.db import dumps
from citadelle.databases.masking import tables
from citadelle.databases.masking.tables import Column, Table

FILE = Path("app.masque.yml")
NAME = Column("nom", 1, "text", "text", "S", element="text")


@pytest.fixture(autouse=True)
def catalog(certified_cluster, tmp_path, monkeypatch):
    found = [Table(1, ("public", "a"), (NAME,)), Table(2, ("public", "b"), (NAME,))]
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(dumps, "current_cluster", lambda: certified_cluster)
    monkeypatch.setattr(Patroni, "require_leader", lambda _: "pg1")
    monkeypatch.setattr(tables, "read", lambda _: found)
    return found


def exit_code(*options):
    try:
        Program(namespace=tasks.namespace).run(["invoke", "db.mask", "app", *options])
    except SystemExit as end:
        return end.code
    return 0


def test_a_suggestion_counts_only_once_it_is_accepted():
    assert (exit_code(), exit_code("--check")) == (0, 1)
    assert (exit_code("--accept=a"), exit_code("--check")) == (0, 1)
    assert (exit_code("--accept=a, public.b"), exit_code("--check")) == (0, 0)
    assert FILE.read_text().count("  nom: last_name  # text\n") == 2


def test_a_suggestion_that_the_file_did_not_have_is_not_accepted(catalog):
    exit_code()
    catalog.append(Table(3, ("public", "c"), (NAME,)))

    assert exit_code("--accept=*") == 0
    assert FILE.read_text().endswith("public.c:\n  nom: todo  # text ; proposé : last_name\n")


@pytest.mark.parametrize(
    ("options", "code"),
    [(["--check"], 1), (["--accept=z"], 2), (["--check", "--accept=a"], 2), (["-c", "-t", "x"], 2)],
)
def test_a_check_or_a_refusal_writes_nothing(options, code):
    FILE.write_text("a: keep\n")

    assert exit_code(*options) == code
    assert ([*Path().iterdir()], FILE.read_text()) == ([FILE], "a: keep\n")

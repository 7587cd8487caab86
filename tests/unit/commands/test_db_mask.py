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
NAME = Column("patronyme", 1, "text", "text", "S", element="text")


@pytest.fixture(autouse=True)
def catalog(certified_cluster, tmp_path, monkeypatch):
    found = [Table(1, ("public", "a"), (NAME,)), Table(2, ("public", "b"), (NAME,))]
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(dumps, "available_cluster", lambda: certified_cluster)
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
    assert FILE.read_text().count("  patronyme: last_name  # text\n") == 2


def test_a_suggestion_that_the_file_did_not_have_is_not_accepted(catalog):
    exit_code()
    catalog.append(Table(3, ("public", "c"), (NAME,)))

    assert exit_code("--accept=*") == 0
    assert FILE.read_text().endswith("public.c:\n  patronyme: todo  # text ; proposé : last_name\n")


@pytest.mark.parametrize(
    ("options", "code"),
    [
        (["--check"], 1),
        (["--accept=z"], 2),
        (["--persons=a"], 2),
        (["--check", "--accept=a"], 2),
        (["-c", "-t", "x"], 2),
    ],
)
def test_a_check_or_a_refusal_writes_nothing(options, code):
    FILE.write_text("a: keep\n")

    assert exit_code(*options) == code
    assert ([*Path().iterdir()], FILE.read_text()) == ([FILE], "a: keep\n")


def test_a_kept_table_is_never_accepted_for_the_operator(capsys):
    FILE.write_text("a: keep\nb: empty\n")

    assert (exit_code("--accept=*"), exit_code("--check")) == (0, 1)
    assert "public.a:\n  patronyme: keep\n" in "".join(capsys.readouterr())


def test_a_keep_that_an_earlier_release_suggested_is_not_accepted():
    FILE.write_text("a:\n  patronyme: todo  # text ; proposé : keep\nb: keep\n")

    assert (exit_code("--accept=*"), exit_code("--check")) == (0, 1)
    assert "patronyme: todo  # text ; proposé : last_name" in FILE.read_text()


def test_domains_that_differ_by_case_are_named(capsys):
    FILE.write_text("a: {patronyme: {key: IPP}}\nb: {patronyme: {key: ipp}}\n")

    assert exit_code("--check") == 0
    assert "IPP ; ipp ne diffèrent que par la casse" in " ".join(
        "".join(capsys.readouterr()).split()
    )

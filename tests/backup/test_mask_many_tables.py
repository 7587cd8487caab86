"""Test that a mask's checks find the same faults among many tables, on one PostgreSQL."""

import re

import pytest

from citadelle.databases.masking import job
from citadelle.machines.data_volumes import PGDATA
from tests.masks import KEY, apply, ask, database, plan, refusal

TABLES = 40


def many(server, rows, more=""):
    """Return a database whose tables t0, t1… hold the rows of a query; it may name {number}."""
    tables = [f"CREATE TABLE t{n} AS {rows.format(number=n)};" for n in range(TABLES)]
    return database(server, "".join(tables) + more)


def mask_of(rules, **others):
    entries = {f"t{number}": rules for number in range(TABLES)} | others
    return "\n".join(f"{table}: {{{columns}}}" for table, columns in entries.items())


@pytest.mark.parametrize(("missing", "is_join"), [(5, True), (6, False)])
def test_kept_column_joins_a_key_that_lacks_a_tenth_of_its_values(copy_server, missing, is_join):
    """The key lacks the largest values, under which a column is indexed."""
    copy = many(
        copy_server,
        "SELECT 'D{number}-' || 10000 + n AS lien FROM generate_series(1, 50) n",
        f"""CREATE TABLE dossiers (cle text PRIMARY KEY);
        INSERT INTO dossiers SELECT lien FROM t17 ORDER BY 1 LIMIT {50 - missing};""",  # noqa: S608  # a number
    )

    said = refusal(copy, mask_of("lien: keep", dossiers="cle: key"))

    joins = [("public.t17.lien", "public.dossiers.cle")] if is_join else []
    assert re.findall(r"(\S+) se joignait à (\S+),", said) == joins


def test_one_column_apart_is_named_when_no_table_has_the_unique_key(copy_server):
    copy = many(copy_server, "SELECT 'P' || 100000 + n AS lien FROM generate_series(1, 30) n")
    shared = "lien: {key: patient}"

    assert apply(copy, mask_of(shared)) == []
    warnings = apply(copy, mask_of(shared, t17="lien: {key: autre}"))

    assert len(warnings) == TABLES
    assert all("public.t17.lien" in warning for warning in warnings)


def test_a_kept_word_is_traced_to_the_one_masked_column_that_has_it(copy_server):
    copy = many(
        copy_server,
        "SELECT 'Zorg' || translate('{number}', '0123456789', 'abcdefghij') AS nom",
        "CREATE TABLE notes AS SELECT 'Vu par ' || nom AS texte FROM t17;",
    )

    said = refusal(copy, mask_of("nom: last_name", notes="texte: keep"))

    assert "contient des valeurs masquées dans public.t17.nom (1 ligne)." in said


def test_unique_columns_may_outnumber_the_open_files(copy_server, monkeypatch):
    indexes = "".join(f"ALTER TABLE t{number} ADD UNIQUE (nom);" for number in range(TABLES))
    rows = "SELECT 'Zorg' || n AS nom FROM generate_series(1, 100) n"
    copy = many(copy_server, rows, indexes)
    monkeypatch.setattr(job, "PROGRAM", ("prlimit", "--nofile=32", *job.PROGRAM))

    apply(copy, mask_of("nom: last_name"))

    assert ask(copy, "SELECT count(*) FROM t0 JOIN t39 USING (nom) WHERE nom !~ 'Zorg';") == ["100"]


def test_progress_says_how_far_a_step_has_come(copy_server):
    copy, steps = many(copy_server, "SELECT 1 AS n"), []

    job.run(copy, plan(copy, mask_of("n: keep")), KEY, PGDATA, steps.append, zone="UTC")

    assert steps[0] == f"préparation de la copie (1 sur {TABLES + 2})"

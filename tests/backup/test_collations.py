"""Test that no client uses an index of another ICU version, and that `up` rebuilds it."""

import psycopg
import pytest

from citadelle.apply import executor
from citadelle.apply.plan import reindexing
from citadelle.apply.plan.actions import Kind
from citadelle.base.errors import CitadelleError
from citadelle.clients import connect
from citadelle.databases import collations
from tests.backup._repository import refused, sql
from tests.busy._operations import succeed
from tests.operator import invoke

TABLE = """
CREATE TABLE names AS SELECT md5(n::text) AS name, n FROM generate_series(1, 100000) AS n;
CREATE FUNCTION same(t text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN t; END';
CREATE INDEX by_default ON names (name);
CREATE INDEX by_named ON names (name COLLATE "de-x-icu");
CREATE INDEX by_predicate ON names (n) WHERE name < 'b';
CREATE INDEX by_number ON names (n);
CREATE INDEX broken ON names (same(name));
CREATE OR REPLACE FUNCTION same(t text) RETURNS text IMMUTABLE LANGUAGE plpgsql
AS 'BEGIN RAISE data_exception; END';
"""
OLDER = """
UPDATE pg_database SET datcollversion = '1.0' WHERE datname = current_database();
UPDATE pg_collation SET collversion = '1.0' WHERE collname = 'de-x-icu';
ALTER DATABASE :"DBNAME" SET temp_file_limit = 0;
ALTER DATABASE :"DBNAME" SET maintenance_work_mem = '1MB';
"""
RESET = """
ALTER DATABASE :"DBNAME" RESET temp_file_limit;
ALTER DATABASE :"DBNAME" RESET maintenance_work_mem;
"""
FILES = "SELECT json_object_agg(relname, relfilenode) FROM pg_class WHERE relname ~ '^by_'"


def test_indexes_of_texts_are_rebuilt(arena):
    """The rebuild ignores temp_file_limit.

    The old collation version stays recorded while an index fails.
    """
    ask, database = collations.on_primary(arena), arena.settings.app_database
    sql(arena, TABLE)
    before = sql(arena, FILES)
    ask(OLDER, database)
    try:
        with pytest.raises(psycopg.OperationalError, match="text indexes must be rebuilt"):
            connect.connection(arena, "rw")
        assert "index de textes" in invoke(arena.home, "status").stdout
        assert "index public.broken" in refused(arena, "up")
        assert ask(collations.CHANGED, database).strip() == "t"
        ask("DROP INDEX public.broken;", database)
        succeed(arena, "roll", "--pending")
        after = sql(arena, FILES)
    finally:
        ask(f"{RESET} DROP TABLE public.names; DROP FUNCTION public.same;", database)

    assert [name for name in before if before[name] == after[name]] == ["by_number"]
    assert ask(collations.CHANGED, database).strip() == "f"


def test_changed_named_collation_ends_only_the_sessions_that_use_it(arena):
    ask, database = collations.on_primary(arena), arena.settings.app_database
    sql(arena, 'CREATE TABLE towns (name text COLLATE "de-x-icu" UNIQUE)')
    sql(arena, "INSERT INTO towns VALUES ('Köln')")
    ask("UPDATE pg_collation SET collversion = '1.0' WHERE collname = 'de-x-icu';", database)
    try:
        with connect.connection(arena, "rw") as client:
            assert client.execute("SELECT 'a' < 'b'").fetchone() == (True,)
            with pytest.raises(psycopg.errors.CannotConnectNow):
                client.execute("INSERT INTO towns VALUES ('Köln')")
        succeed(arena, "up")
        sql(arena, "INSERT INTO towns VALUES ('Bonn')")
    finally:
        ask("DROP TABLE public.towns;", database)


def test_plan_names_the_databases_that_a_new_image_closes(arena, monkeypatch):
    """Only the image's version of ICU is simulated, since the mirrors have a single one."""
    sql(arena, "CREATE TABLE towns (name text UNIQUE, n int UNIQUE)")
    monkeypatch.setattr(reindexing, "has_new_image", lambda _plan: True)
    try:
        assert executor.prepare(arena).of(Kind.REINDEX) == []
        monkeypatch.setattr(collations, "library_changes", lambda *_: {"c": ("2.41", "2.43")})
        assert executor.prepare(arena).of(Kind.REINDEX) == []
        monkeypatch.setattr(collations, "library_changes", lambda *_: {"i": ("76", "78")})
        plan = executor.prepare(arena)
    finally:
        sql(arena, "DROP TABLE towns")

    (action,) = plan.of(Kind.REINDEX)
    assert action.outage
    assert f"{arena.settings.app_database} (" in action.effect
    with pytest.raises(CitadelleError, match="invoke up"):
        executor.require_rolling(plan)

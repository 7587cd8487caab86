"""Test that data from another ICU version get their indexes rebuilt, or the command fails."""

from citadelle.databases import collations
from tests.backup._repository import refused, sql
from tests.busy._operations import succeed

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
        assert "index public.broken" in refused(arena, "up")
        assert ask(collations.CHANGED, database).strip() == "t"
        sql(arena, "DROP INDEX broken")
        succeed(arena, "roll", "--pending")
        after = sql(arena, FILES)
    finally:
        ask(RESET, database)
        sql(arena, "DROP TABLE names; DROP FUNCTION same")

    assert [name for name in before if before[name] == after[name]] == ["by_number"]
    assert ask(collations.CHANGED, database).strip() == "f"

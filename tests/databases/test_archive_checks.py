"""On one PostgreSQL: pg_restore loads every row of an archive, whatever a CHECK depends on."""

import base64

import pyrage
import pytest

from citadelle.base.errors import CitadelleError
from citadelle.databases.dump.source import Source
from citadelle.databases.sealed_writer import SealedWriter
from tests.databases._server import BASE

# The constraints read the search path, a table that is loaded later, and the clock.
TABLES = """
CREATE FUNCTION digits(t text) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT btrim(t, 'x') $$;
CREATE FUNCTION valid(t text) RETURNS bool LANGUAGE plpgsql IMMUTABLE
  AS 'BEGIN RETURN length(digits(t)) = 1; END';
CREATE TABLE z_list AS SELECT 1 AS n;
CREATE FUNCTION listed(int) RETURNS bool LANGUAGE sql AS 'SELECT $1 IN (TABLE public.z_list)';
CREATE DOMAIN code AS text CHECK (valid(VALUE));
CREATE TABLE t (a text CHECK (valid(a)), b code[], n int CONSTRAINT plain CHECK (n > 0))
  PARTITION BY LIST (n);
CREATE TABLE t1 PARTITION OF t DEFAULT;
CREATE TABLE parent (n int CONSTRAINT twice CHECK (listed(n)));
CREATE TABLE child (n int CONSTRAINT twice CHECK (listed(n))) INHERITS (parent);
CREATE TABLE late (at timestamptz CHECK (at >= now()));
INSERT INTO t VALUES ('x1', '{x2}', 1); INSERT INTO child VALUES (1);
INSERT INTO late VALUES (now());
"""
RESTORE = 'echo "$1" | base64 -d | pg_restore --exit-on-error --dbname=restored'


def test_every_row_is_restored_and_the_constraints_hold_for_new_ones(server, tmp_path):
    server.as_owner(TABLES)
    identity = pyrage.x25519.Identity.generate()
    copy = Source(server.name, BASE, port=server.settings.pg_port)
    path = tmp_path / "base.dump.age"
    SealedWriter(copy, [str(identity.to_public())], 0).write(path, len)
    dump = pyrage.decrypt(path.read_bytes(), [identity])
    server.sql("CREATE DATABASE restored STRATEGY file_copy", "postgres")

    server.sh(RESTORE, base64.b64encode(dump).decode())

    def sql(text):
        return server.sql(f"SET search_path = public; {text}", "restored")

    assert sql("TABLE t; TABLE parent; SELECT count(*) FROM late").split() == [
        "x1|{x2}|1",
        "1",
        "1",
    ]
    assert (
        sql("SELECT DISTINCT conname FROM pg_constraint WHERE convalidated AND oid >= 16384")
        == "plain"
    )
    for values in ("t1 VALUES ('12')", "t VALUES ('1', '{12}')", "child VALUES (2)"):
        with pytest.raises(CitadelleError, match="violates check constraint"):
            sql(f"INSERT INTO {values}")

"""Compare the tables said to lack a replica identity with those that PostgreSQL refuses to change.

With CITADELLE_PG_IMAGE, these tests need no cluster.
"""

import pytest

from citadelle.databases import replica_identity
from citadelle.observe import doctor_publications
from tests.databases._remedies import cure
from tests.databases._server import BASE

TABLES = """
CREATE TABLE keyed (n int PRIMARY KEY);
CREATE TABLE "Sans clé" (n int);
CREATE TABLE only_unique (n int NOT NULL UNIQUE);
CREATE TABLE deferred (n int PRIMARY KEY DEFERRABLE);
CREATE TABLE whole (n int); ALTER TABLE whole REPLICA IDENTITY FULL;
CREATE TABLE refused (n int PRIMARY KEY); ALTER TABLE refused REPLICA IDENTITY NOTHING;
CREATE TABLE indexed (n int NOT NULL); CREATE UNIQUE INDEX kept ON indexed (n);
ALTER TABLE indexed REPLICA IDENTITY USING INDEX kept;
CREATE TABLE lost (n int PRIMARY KEY); CREATE UNIQUE INDEX dropped ON lost (n);
ALTER TABLE lost REPLICA IDENTITY USING INDEX dropped; DROP INDEX dropped;
CREATE TABLE computed (n int, twice int GENERATED ALWAYS AS (2 * n) STORED);
ALTER TABLE computed REPLICA IDENTITY FULL;
CREATE TABLE computed_key (n int, twice int GENERATED ALWAYS AS (2 * n) STORED PRIMARY KEY);
CREATE TABLE computed_beside (n int PRIMARY KEY, twice int GENERATED ALWAYS AS (2 * n) STORED);
CREATE UNLOGGED TABLE unlogged (n int);
CREATE MATERIALIZED VIEW summary AS SELECT 1 AS n;
CREATE TABLE heir () INHERITS (keyed);
CREATE SCHEMA parts;
CREATE TABLE parent (n int) PARTITION BY LIST (n); ALTER TABLE parent REPLICA IDENTITY FULL;
CREATE TABLE parts.one PARTITION OF parent FOR VALUES IN (1);
CREATE TABLE parts.two PARTITION OF parent (PRIMARY KEY (n)) FOR VALUES IN (2);
"""
REFUSED = """
CREATE FUNCTION pg_temp.is_refused(target regclass) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format('DELETE FROM ONLY %s', target);
    RETURN false;
EXCEPTION WHEN object_not_in_prerequisite_state OR invalid_column_reference THEN
    RETURN true;
END $$;
SELECT oid::regclass FROM pg_class
WHERE CASE WHEN relkind = 'r' AND oid >= 16384 THEN pg_temp.is_refused(oid) END;
"""


def published(server):
    return {*server.sql(f"SELECT name FROM ({replica_identity.PUBLISHED}) q").splitlines()}  # noqa: S608  # ours


def test_tables_are_named_before_a_publication_breaks_them(server):
    server.as_owner(TABLES)
    named = replica_identity.unusable(server, "pg1", BASE)
    assert published(server) == set()

    server.sql("CREATE PUBLICATION p FOR ALL TABLES")
    assert 'public."Sans clé"' in named
    assert {*named} == {*server.sql(REFUSED).splitlines()} == published(server)


@pytest.mark.parametrize(
    ("content", "count"),
    [
        ("TABLE public.parent WITH (publish_via_partition_root)", 1),
        ("TABLE public.keyed, public.lost", 2),
        ("TABLES IN SCHEMA parts", 1),
        ("TABLES IN SCHEMA public", 7),
        ("ALL TABLES WITH (publish = 'insert, truncate')", 0),
    ],
)
def test_only_published_tables_are_said_to_be_broken(server, content, count):
    server.as_owner(f"{TABLES} DROP TABLE computed, computed_key")
    server.sql(f"CREATE PUBLICATION p FOR {content}")

    assert published(server) == {*server.sql(REFUSED).splitlines()}
    assert len(published(server)) == count


def test_doctor_names_a_table_that_is_created_later(server):
    server.sql("CREATE PUBLICATION p FOR ALL TABLES")
    server.as_owner('CREATE TABLE "Sans clé" AS SELECT 1 AS n')

    assert 'public."Sans clé"' in cure(server, doctor_publications.replica_identities)
    assert server.as_owner('DELETE FROM "Sans clé" RETURNING n') == "1"


def test_empty_database_has_no_such_table(server):
    assert replica_identity.unusable(server, "pg1", BASE) == []

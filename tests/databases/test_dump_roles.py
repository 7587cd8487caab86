"""On one PostgreSQL: a role that came with a dump opens no other database to the dump's owner."""

import re

import pytest

from citadelle.databases import declared, state
from citadelle.shared.dumps import DUMP_ROLE_COMMENT
from tests.unit import factory

LOADED = f"""
DROP ROLE IF EXISTS ancien, dpi; DROP SCHEMA IF EXISTS citadelle CASCADE;
CREATE SCHEMA citadelle;
CREATE TABLE citadelle.declared (kind text, name text, spec jsonb, PRIMARY KEY (kind, name));
CREATE ROLE dpi; CREATE ROLE ancien ROLE dpi; COMMENT ON ROLE ancien IS '{DUMP_ROLE_COMMENT}';
CREATE DATABASE dpi STRATEGY file_copy;
"""
TABLE = "CREATE TABLE public.t (); ALTER TABLE public.t OWNER TO ancien;"
OPENING = [
    "databases: {dpi, paie: {owner: ancien}}",
    "databases: {dpi, paie}\nroles: {ancien: {databases: {paie: read-only}}}",
    "databases: {dpi, paie}\nroles: {+rh: {databases: {paie: connect}}, ancien: {groups: [rh]}}",
]


@pytest.fixture
def loaded(server):
    server.sql(LOADED, "postgres")
    return server


def refusals(server, file):
    found = declared.observe(server, "pg1")
    return list(state.conflicts(factory.topology(databases=file).settings, found))


def record(server, file):
    """Record a file as applied."""
    specs = state.wanted(factory.topology(databases=file), declared.observe(server, "pg1"))
    server.sql("".join(declared.record_sql(*item) for item in specs.items()), "postgres")


def test_its_declaration_for_another_database_is_refused_even_if_it_owns_nothing(loaded):
    for file in OPENING:
        (refusal,) = refusals(loaded, file)

        assert "« dpi » hériterait de ses droits sur paie" in refusal


def test_it_may_be_declared_for_its_own_database(loaded):
    loaded.sql(TABLE, "dpi")

    assert refusals(loaded, "databases: {dpi}\nroles: {ancien: {databases: {dpi: connect}}}") == []


def test_earlier_declaration_is_refused_until_the_remedy_is_run(loaded):
    loaded.sql(TABLE, "dpi")
    record(loaded, OPENING[0])

    (refusal,) = refusals(loaded, OPENING[0])
    database, remedy = re.search(r"dans (\w+) : (.*)", refusal).groups()
    loaded.sql(remedy, database)

    assert refusals(loaded, OPENING[0]) == []
    assert loaded.sql("SELECT pg_has_role('dpi', 'ancien', 'MEMBER')") == "f"
    assert loaded.sql("SELECT has_table_privilege('dpi', 'public.t', 'SELECT')", "dpi") == "t"


def test_membership_granted_by_hand_is_left_to_the_drift(loaded):
    """A refusal would also block `invoke up --revert`."""
    record(loaded, OPENING[0])

    assert refusals(loaded, OPENING[0]) == []

"""A PL/pgSQL function does not keep another client's types (extension/functions.c)."""

from decimal import Decimal

import pytest

from tests.pgbouncer.test_reset import sharing

# Each tenant has its own table and domain; the functions are common to both.
TENANTS = """
CREATE SCHEMA {schema}_a CREATE TABLE t (dose int);
CREATE SCHEMA {schema}_b CREATE TABLE t (dose numeric);
CREATE DOMAIN {schema}_a.amount AS int;
CREATE DOMAIN {schema}_b.amount AS numeric;
CREATE TABLE {schema}.given (dose numeric);
"""
FUNCTIONS = """
CREATE FUNCTION {schema}.dose(x numeric) RETURNS numeric LANGUAGE plpgsql
    AS 'DECLARE v t.dose%TYPE := x; BEGIN RETURN v; END';
CREATE FUNCTION {schema}.amount(x anyelement) RETURNS numeric LANGUAGE plpgsql IMMUTABLE
    AS 'DECLARE v amount := x; BEGIN RETURN v; END';
CREATE FUNCTION {schema}.rounded() RETURNS trigger LANGUAGE plpgsql
    AS 'DECLARE v t.dose%TYPE := NEW.dose; BEGIN NEW.dose := v; RETURN NEW; END';
CREATE TRIGGER rounded BEFORE INSERT ON {schema}.given
    FOR EACH ROW EXECUTE FUNCTION {schema}.rounded();
"""
CALLS = (
    "SELECT {schema}.dose(2.25)",
    "SELECT {schema}.amount(2.25)",
    "INSERT INTO {schema}.given VALUES (2.25) RETURNING dose",
)

pytestmark = [
    pytest.mark.usefixtures("transaction_pooling"),
    pytest.mark.disposable(reason="They must be the pool's only clients."),
]


@pytest.fixture
def tenants(open_session, schema):
    """Yield a client of each tenant, on one backend. The first has created the functions."""
    with sharing(open_session) as (first, second):
        first.execute(TENANTS.format(schema=schema))
        first.execute(f"SET search_path = {schema}_a")
        second.execute(f"SET search_path = {schema}_b")
        first.execute(FUNCTIONS.format(schema=schema))
        yield first, second
        first.execute(f"DROP SCHEMA {schema}_a, {schema}_b CASCADE")


def answers(client, schema):
    return {client.execute(call.format(schema=schema)).fetchone()[0] for call in CALLS}


def test_each_tenant_gets_its_own_types(tenants, schema):
    """The second calls first, when only CREATE FUNCTION has compiled the functions."""
    first, second = tenants
    for _ in range(2):
        assert answers(second, schema) == {Decimal("2.25")}
        assert answers(first, schema) == {2}


def test_tenant_chosen_for_one_transaction_gets_its_types(tenants, schema):
    first, _ = tenants
    assert answers(first, schema) == {2}
    with first.transaction():
        first.execute(f"SET LOCAL search_path = {schema}_b")
        assert answers(first, schema) == {Decimal("2.25")}


def test_type_follows_a_migration(tenants, schema):
    """A direct client would connect again after it, but the pool keeps its connection."""
    first, second = tenants
    call = CALLS[0].format(schema=schema)
    assert first.execute(call).fetchone() == (2,)
    second.execute(f"ALTER TABLE {schema}_a.t ALTER dose TYPE numeric")

    assert first.execute(call).fetchone() == (Decimal("2.25"),)


def test_failed_compilation_spares_the_other_callers(tenants, schema):
    """One query calls a function under two paths, and the second has no such table."""
    first, _ = tenants
    first.execute(
        f"CREATE FUNCTION {schema}.elsewhere(x numeric) RETURNS numeric LANGUAGE plpgsql"
        f" SET search_path = {schema} AS"
        " 'BEGIN RETURN dose(x); EXCEPTION WHEN OTHERS THEN RETURN NULL; END'"
    )
    both = "SELECT {0}.dose(n), {0}.elsewhere(n) FROM generate_series(1, 3) AS n"

    assert first.execute(both.format(schema)).fetchall() == [(1, None), (2, None), (3, None)]

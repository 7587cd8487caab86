"""Test that the pooler gives PostgreSQL's answer, an error or a warning, never another answer."""

import contextlib
import secrets

import psycopg
import pytest

from citadelle.base.workspace import ROOT
from citadelle.clients import connect
from citadelle.model.network import pools
from tests.pgbouncer._differential import Play, Side
from tests.probes.wire_client import Client

DIRECT = {"pooled": "rw", "pooled_ro": "ro", "pooled_session": "rw"}
SEEDS = [1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in (2, 8))]
SEEDS += [
    pytest.param(seed, marks=[pytest.mark.slow, pytest.mark.variant])
    for seed in (*range(3, 8), *range(9, 13))
]
STEPS = 1000
TENANTS = """
CREATE TABLE t AS SELECT 1 AS dose;
CREATE FUNCTION dose() RETURNS text LANGUAGE plpgsql
    AS 'DECLARE dose t.dose%TYPE := 2.25; BEGIN RETURN dose; END'
"""

pytestmark = [
    pytest.mark.usefixtures("needs_forgotten"),
    pytest.mark.disposable(reason="They write to the first table named t on the search path."),
]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("entry", DIRECT)
@pytest.mark.ci
def test_random_sessions_get_the_direct_answers(cluster, entry, seed):
    """In session mode, no difference at all is allowed."""
    if cluster.settings.pooling == "strict":
        pytest.skip("POOLING=strict : l'application n'entre pas en direct")
    if cluster.settings.transaction_pooling == "non" and entry != "pooled_session":
        pytest.skip("TRANSACTION_POOLING=non : aucune entrée en mode transaction")
    keys = {service: secrets.randbits(31) for service in (entry, DIRECT[entry])}
    sides = [Side(connect.parameters(cluster, s), f"throwaway_{k}", k) for s, k in keys.items()]
    exact = entry == "pooled_session"
    with contextlib.closing(Client(connect.parameters(cluster, "rw"))) as admin:
        seen = Play(admin, sides, seed).run(STEPS, exact=exact)

    assert seen["executed"] > STEPS / 20, seen
    assert seen["error"]
    assert exact or (seen["warned"] and seen["disconnected"]), seen


def _observed(parameters):
    """Return what a client sees of its connection, keyed by the rows of the manual's table."""
    given = parameters | {"application_name": "probe", "options": "-c lock_timeout=7s"}
    with psycopg.connect(**given) as client:
        settings = "SELECT name, setting, reset_val FROM pg_settings"
        found = {f"`{name}`": values for name, *values in client.execute(settings)}
        who = "SELECT pg_backend_pid(), current_database(), inet_client_addr()"
        pid, database, address = client.execute(who).fetchone()
        found |= {"PID": pid == client.info.backend_pid, "Adresse": address}
        # database_exists of sqlalchemy-utils runs this query.
        listed = client.execute(
            "SELECT 1 FROM pg_database WHERE datname = %s", [client.info.dbname]
        )
        found["Nom de la base"] = database == client.info.dbname or bool(listed.fetchone())
    with contextlib.suppress(psycopg.OperationalError):
        psycopg.connect(**parameters | {"options": "-c work_mem=7MB"}).close()
        return found | {"Paramètres refusés": False}
    return found | {"Paramètres refusés": True}


def test_manual_lists_what_differs_on_the_session_entry(cluster):
    """The list must be exact. Every setting is compared, together with its reset value."""
    if cluster.settings.pooling == "strict":
        pytest.skip("POOLING=strict : l'application n'entre pas en direct")
    direct, pooled = (_observed(connect.parameters(cluster, s)) for s in ("rw", "pooled_session"))
    page = (ROOT / "docs/pooler.md").read_text(encoding="utf-8")
    table = page.partition("| Sujet |")[2].partition("\n\n")[0].splitlines()[2:]

    assert {name for name in direct if direct[name] != pooled[name]} == {
        row.split("|")[1].strip() for row in table
    }


@pytest.fixture
def session(cluster, schema):
    """Open clients of a service, in the test's schema, which has a table and a function."""
    if cluster.settings.pooling == "strict":
        pytest.skip("POOLING=strict : l'application n'entre pas en direct")

    def opened(service):
        given = {"options": f"-c search_path={schema}"}
        return contextlib.closing(Client(connect.parameters(cluster, service) | given))

    with opened("rw") as owner:
        assert not owner.query(TENANTS).error
    return opened


@pytest.mark.parametrize("service", ["rw", "pooled_session"])
def test_function_is_compiled_for_each_client(session, service):
    """A backend resolves %TYPE once, with the table that its first caller sees."""
    with session(service) as first:
        assert first.query("SELECT dose()").rows == [(b"2",)]
    with session(service) as second:
        assert not second.query("CREATE TEMP TABLE t (dose numeric)").error
        assert second.query("SELECT dose()").rows == [(b"2.25",)]


def _delete_from_a_renamed_table(client):
    client.prepare("s", "DELETE FROM t")
    assert not client.query("CREATE TEMP TABLE u (); ALTER TABLE u RENAME TO t").error
    assert client.execute("s").tags[-1] == "DELETE 0"
    assert client.query("DROP TABLE pg_temp.t; TABLE t").rows == [(b"1",)]


@pytest.mark.parametrize("service", ["rw", "pooled_session"])
def test_renamed_temporary_table_spares_the_real_one(session, service):
    """An earlier client has already created a temporary table."""
    with session(service) as first:
        assert not first.query("CREATE TEMP TABLE earlier ()").error
    with session(service) as second:
        _delete_from_a_renamed_table(second)


def test_renamed_temporary_table_on_a_reused_backend(cluster, session, schema):
    """The client sends the queries that PgBouncer sends for a database with reuse_sessions."""
    entry = next(one for one in pools.entries(cluster.topology) if one.session)
    with session("rw") as pooler:
        assert not pooler.query(entry.connect_query).error
        for order in ("CREATE TEMP TABLE earlier ()", pools.RESET_QUERY):
            assert not pooler.query(order).error
        assert not pooler.query(f"SET search_path={schema};").error
        _delete_from_a_renamed_table(pooler)

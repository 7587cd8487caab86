"""Test that work on all the databases goes past one that is unusable, and names it."""

import json
from types import SimpleNamespace

import pytest

from citadelle.apply.state import unlogged
from citadelle.audit import reads
from citadelle.audit.controls import roles
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.databases import collations, every_database, extensions, state
from citadelle.databases.drift import changes
from citadelle.databases.drift.live import Live
from citadelle.lab import restore_drill
from citadelle.model.parsing.quoting import identifier, literal
from citadelle.observe import rights
from citadelle.recovery.upgrade import pg_upgrade
from tests.databases._server import BASE
from tests.unit import factory

ALTER = f"ALTER DATABASE {identifier(BASE)}"
INVALID = "UPDATE pg_database SET datconnlimit = -2 WHERE datname = {}"
LOGIN_TRIGGER = """
CREATE FUNCTION public.refuse() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''no''; END';
CREATE EVENT TRIGGER refuse ON login EXECUTE FUNCTION public.refuse();
"""
BAD_SETTINGS = f"""
{ALTER} SET session_preload_libraries = absent; {ALTER} SET local_preload_libraries = absent;
{ALTER} SET role = owner; {ALTER} SET default_transaction_read_only = on;
"""
FAULTS = {
    "invalid": lambda server: server.sql(INVALID.format(literal(BASE)), "postgres"),
    "closed": lambda server: server.sql(f"{ALTER} ALLOW_CONNECTIONS false", "postgres"),
    "locked": lambda server: server.hold("BEGIN; LOCK pg_class"),
    "login trigger": lambda server: server.sql(LOGIN_TRIGGER),
}
# This database comes after the unusable one, and its text indexes are out of date.
LAST = """
CREATE DATABASE z TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'fr' COLLATION_VERSION '1'
"""


@pytest.mark.parametrize("fault", FAULTS)
def test_other_databases_are_served_and_the_unusable_one_is_named(server, fault, capsys):
    server.sql(LAST)
    for name in (BASE, "z"):
        server.sql("CREATE UNLOGGED TABLE public.t AS SELECT 1", name)
    FAULTS[fault](server)
    run, has_data = every_database.on_node(server, "pg1"), fault != "invalid"

    collations.ensure(run, Steps())
    assert BASE in capsys.readouterr().out
    assert server.sql(collations.CHANGED, "z") == "f"

    assert BASE in next(extensions.broken(server, "pg1"))

    tables = unlogged.at_risk(server, "pg1")
    assert "public.t (base z)" in tables
    assert (BASE in tables) is has_data

    with pytest.raises(CitadelleError, match="l'été"):
        pg_upgrade.drop_triggers(run)
    [failure] = pg_upgrade.update_and_analyze(run)
    assert BASE in failure


@pytest.mark.parametrize("fault", ["closed", "login trigger"])
def test_audit_does_not_pass_on_an_unread_database(server, fault):
    cluster = SimpleNamespace(topology=server)
    FAULTS[fault](server)

    found = reads.in_databases(cluster, "pg1", roles.FOREIGN)

    assert found.outputs == {"postgres": "", "template1": ""}
    with pytest.raises(CitadelleError, match="l'été"):
        reads.conclude_databases([], found.unread, "", "")
    assert reads.sql(cluster, "pg1", "SELECT 1") == ("1",)


def test_review_of_privileges_names_what_it_lacks(server, monkeypatch, tmp_path):
    monkeypatch.setattr(rights, "_pooler_lines", lambda _: [])
    monkeypatch.setattr(server, "pooler_addresses", list, raising=False)
    server.sql(LOGIN_TRIGGER)

    accounts, unread = rights.review(SimpleNamespace(topology=server), "pg1", print)
    page, _ = rights.write(tmp_path, "c", "pg1", accounts, unread)

    assert [one.database for one in accounts[0].accesses] == ["postgres", "template1"]
    assert "pas été lue (no)" in page.read_text()


def test_image_loses_no_library_that_an_unread_database_may_use(server, monkeypatch):
    topology, run = factory.topology(), every_database.on_node(server, "pg1")
    monkeypatch.setattr(every_database, "on_node", lambda *_: run)
    monkeypatch.setattr(engine.containers, "get", lambda _: SimpleNamespace(image_id="old"))
    monkeypatch.setattr(extensions.packages, "library_names", lambda image, _: {str(image)})

    FAULTS["closed"](server)
    with pytest.raises(CitadelleError, match="l'été"):
        extensions.require_libraries(topology, "pg1", topology)
    FAULTS["invalid"](server)
    extensions.require_libraries(topology, "pg1", topology)


def test_unread_database_does_not_hide_the_missing_audit_trigger_of_another(server):
    server.sql(f"{LAST}; {LOGIN_TRIGGER}")
    found = state.State(
        databases={name: {"open": True} for name in (BASE, "z")},
        applied={(state.DATABASE, name): {"trace": ["t"]} for name in (BASE, "z")},
    )

    catalog, [unknown] = changes._with_triggers(server, "pg1", Live({}, {}, (), ()), found)

    assert "z" not in {fact.place for fact in catalog.facts}
    assert (unknown.name, unknown.found) == (BASE, "inconnu (no)")


def test_probe_sees_a_locked_catalog_that_a_login_does_not_read(server):
    server.hold("BEGIN; LOCK pg_default_acl")

    [unread] = every_database.read(every_database.on_node(server, "pg1")).unread

    assert unread.name == BASE


def test_settings_of_a_database_do_not_keep_the_superuser_out(server):
    server.sql(BAD_SETTINGS)

    found = every_database.read(every_database.on_node(server, "pg1"), "SELECT current_user")

    assert found.outputs[BASE].strip() == server.sql("SELECT current_user") == "postgres"


def test_drill_finds_damage_in_a_database_that_is_hard_to_enter(server):
    programs = server.sh("pg_config --bindir").strip()
    server.sql(LAST)
    server.sql(INVALID.format("'z'"))
    server.sql("""
        CREATE TABLE public.t (n int PRIMARY KEY); INSERT INTO public.t VALUES (1), (2), (3);
        UPDATE pg_index SET indoption = '3' WHERE indrelid = 'public.t'::regclass;
        BEGIN; LOCK public.t; PREPARE TRANSACTION 'oubli'""")
    server.sql(LOGIN_TRIGGER + BAD_SETTINGS)
    FAULTS["closed"](server)

    [problem] = json.loads(server.sh('"$@"', *restore_drill.AMCHECK, programs))

    assert BASE in problem
    assert "item order invariant violated" in problem

"""Test the comparison of databases.yml with the primary's state, without a real primary."""

from dataclasses import replace

from citadelle.databases import state
from citadelle.databases.state import DATABASE, REMOVED, ROLE, SLOT, State
from citadelle.model.validation import catalog_rules, inventory_rules
from tests.unit import factory

WITH = factory.topology(databases="databases: {labo: {slots: {s: {role: cdc}}}}")
WITHOUT = factory.topology()
SLOTS = {"s": {"database": "labo", "plugin": "pgoutput", "failover": True, "lost": False}}
EXISTING = State(
    {"app": {"oid": 1}, "labo": {"oid": 2}}, dict.fromkeys(("app", "labo", "cdc"), False), SLOTS
)
APPLIED = replace(EXISTING, applied=state.wanted(WITH, EXISTING))


def pending(topology, found):
    """Return what would be written, by key."""
    return {one.key: one.now for one in state.differences(topology, found)}


def test_removed_lines_close_roles_and_forget_the_rest():
    """Nothing remains pending once a closed role is dropped by hand."""
    closed = {(ROLE, "labo"): REMOVED, (ROLE, "cdc"): REMOVED}
    after = replace(
        EXISTING, roles={"app": False}, applied=state.wanted(WITHOUT, EXISTING) | closed
    )

    assert pending(WITH, APPLIED) == {}
    assert pending(WITHOUT, APPLIED) == closed | {(DATABASE, "labo"): {}, (SLOT, "s"): {}}
    assert pending(WITHOUT, after) == {}


def test_what_has_vanished_is_named_and_not_written():
    """A slot whose creation was interrupted has not vanished."""
    gone = replace(APPLIED, databases={"app": {"oid": 1}}, slots={})
    begun = replace(APPLIED, slots={}, applied={**APPLIED.applied, (SLOT, "s"): state.CREATING})

    assert pending(WITH, gone) == {}
    assert len([*state.lost(WITH.settings, gone)]) == 2
    assert [*pending(WITH, begun)] == [(SLOT, "s")]
    assert [*state.lost(WITH.settings, begun)] == []


def test_owner_of_a_database_without_a_record_is_known_by_its_rights():
    """An earlier release's EXTRA_DATABASES left no record.

    Another owner would lock the application out.
    """
    found = replace(EXISTING, databases={"labo": {"oid": 2, "creators": ["ancien"]}})

    assert "existe avec owner: ancien" in "".join(state.conflicts(WITH.settings, found))


def test_database_that_admits_nobody_waits_until_it_is_declared_closed():
    """`up` cannot connect to it, and must not fail for the other databases."""
    shut = replace(APPLIED, databases=EXISTING.databases | {"labo": {"oid": 2, "open": False}})

    def declared(keys):
        text = f"databases: {{labo: {{{keys}, slots: {{s: {{role: cdc}}}}}}}}"
        return [*pending(factory.topology(databases=text), shut)]

    assert declared("connection_limit: 30") == []
    assert declared("access: closed") == [(DATABASE, "labo")]


def test_role_made_superuser_after_its_declaration_is_no_conflict():
    """It is drift, which `up --revert-drift` must be able to undo."""
    roles = EXISTING.roles | {"cdc": True}

    assert [*state.conflicts(WITH.settings, replace(APPLIED, roles=roles))] == []
    assert "superutilisateur" in "".join(
        state.conflicts(WITH.settings, replace(EXISTING, roles=roles))
    )


def test_database_beyond_the_limit_is_refused_unless_it_exists(monkeypatch):
    """A cluster that already has too many only gets a warning, even if one has vanished."""
    new = replace(EXISTING, databases={"app": {"oid": 1}})
    monkeypatch.setattr(catalog_rules, "MAX_DATABASES", 2)
    assert [*state.conflicts(WITH.settings, new)] == []

    monkeypatch.setattr(catalog_rules, "MAX_DATABASES", 1)
    assert "2 bases sont déclarées, pour 1" in "".join(state.conflicts(WITH.settings, new))
    assert [*state.conflicts(WITH.settings, APPLIED)] == []
    assert [*state.conflicts(WITH.settings, replace(APPLIED, databases=new.databases))] == []
    assert "2 bases sont déclarées" in "".join(inventory_rules.warnings(WITH))

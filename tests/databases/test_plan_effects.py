"""Test that the plan names whom a change shuts out, and that a script must accept it."""

import json

import psycopg
import pytest

FILE = """
databases:
  dossiers: {{owner: dpi{database}}}
roles:
  marie: {{databases: {{dossiers: {profile}}}{role}}}
"""
USUAL = {"database": "", "profile": "read-write", "role": ""}
BEFORE = FILE.format(**USUAL)
BOTH = ("dpi", "marie")


def edited(**parts):
    """Return the file with some of its parts changed."""
    return FILE.format(**USUAL | parts)


@pytest.fixture(scope="module")
def sessions(site):
    """Keep one pooled session of the owner open, and a direct one of `marie`."""
    site.apply(BEFORE)
    pooled = site.parameters("dossiers", "dpi", "pooled_session")
    with (
        psycopg.connect(**pooled, autocommit=True) as owner,
        psycopg.connect(**site.parameters("dossiers", "marie"), autocommit=True) as marie,
    ):
        owner.execute("CREATE TABLE visits (n int)")
        yield owner, marie


@pytest.fixture
def planned(site, sessions):
    """Return a function that gives the plan of a file, which is then put back."""

    def plan(text):
        site.write(text)
        return json.loads(site.task("plan", "--json"))

    yield plan
    site.write(BEFORE)


@pytest.mark.parametrize(
    ("text", "accounts", "effect"),
    [
        pytest.param(
            BEFORE.replace("dossiers", "dosiers"),
            BOTH,
            "dans « dossiers », plus de connexion pour dpi, marie (2 sessions ouvertes)",
            id="misspelt database",
        ),
        pytest.param(
            edited(database=", access: closed"),
            BOTH,
            "plus de connexion pour dpi, marie (2 sessions ouvertes)",
            id="closed",
        ),
        pytest.param(
            edited(database=", access: read-only"),
            BOTH,
            "plus d'écriture pour dpi, marie",
            id="read-only database",
        ),
        pytest.param(
            edited(role=", login: non"),
            ("marie",),
            "plus de connexion pour marie (1 session ouverte)",
            id="locked",
        ),
        pytest.param(
            edited(role=", expires: 2020-01-01"), ("marie",), "plus de connexion", id="expired"
        ),
        pytest.param(
            edited(profile="read-only"), ("marie",), "plus d'écriture pour marie", id="profile"
        ),
        pytest.param(
            edited(role=", networks: [192.0.2.0/24]"),
            ("marie",),
            "depuis certaines adresses, ou par le même moyen pour marie (1 session ouverte)",
            id="networks",
        ),
    ],
)
def test_withdrawn_access_is_an_outage(site, sessions, planned, text, accounts, effect):
    plan = planned(text)

    outages = [action for action in plan["actions"] if action["outage"]]
    assert plan["outage"]
    assert {tuple(action["restricts"]) for action in outages} == {accounts}
    assert effect in outages[0]["effect"]
    assert "--yes" in site.task("up", code=2)
    assert "invoke up" in site.task("roll", "--pending", "--yes", code=2)
    for session in sessions:
        session.execute("INSERT INTO visits VALUES (1)")


@pytest.mark.parametrize(
    "text",
    [
        edited(profile="owner"),
        edited(role=", expires: 2099-01-01, connection_limit: 5"),
        BEFORE.replace("roles:", "  labo: {}\nroles:\n  paul: {databases: {labo: read-only}}"),
    ],
)
def test_wider_access_is_no_outage(planned, text):
    plan = planned(text)

    assert plan["actions"]
    assert not plan["outage"]


def test_slot_that_would_break_updates_is_refused(site, planned):
    """The table `visits` has no key."""
    site.write(edited(database=", slots: {tout: {role: cdc, all_tables: oui}}"))

    assert "UPDATE et DELETE sur public.visits" in site.task("up", "--yes", code=2)
    assert site.sql("SELECT count(*) FROM pg_publication;", "dossiers") == "0"

"""Test which members of a dump's role count as drift once its database has been cloned."""

import pytest

from citadelle.databases import state
from citadelle.databases.drift.expected import Expected
from citadelle.databases.drift.live import YES, Fact, Live, Topic
from citadelle.shared.dumps import DUMP_ROLE_COMMENT
from tests.unit import factory


@pytest.mark.parametrize(
    ("member", "owns", "roles", "drift"),
    [
        ("dpi", False, "", False),
        ("dpi", True, "", False),
        ("clone", True, "", True),
        ("paie", False, "", True),
        ("clone", False, "clone: {databases: {dpi: connect}}", True),
        ("dpi", False, "dpi: {databases: {clone: connect}}", True),
        ("dpi", False, "migration: {databases: {dpi: owner, clone: connect}}", True),
        ("dpi", False, "migration: {databases: {dpi: owner, clone: owner}}", False),
    ],
)
def test_membership_is_drift_if_it_reaches_another_database(member, owns, roles, drift):
    """The role has privileges in `dpi` and its clone, and may own objects in `dpi`."""
    topology = factory.topology(databases=f"databases: {{dpi, clone, paie}}\nroles: {{{roles}}}")
    comments = {role.name: "" for role in topology.settings.catalog.roles}
    membership = Fact(Topic.MEMBERSHIP, member, detail="lecteur")
    facts = {membership: YES, Fact(Topic.MEMBERSHIP, "migration", detail="dpi"): YES}
    uses = [("lecteur", "dpi", owns), ("lecteur", "clone", False)]
    live = Live(facts, comments | {"lecteur": DUMP_ROLE_COMMENT}, (), (), uses)

    expected = Expected(topology.settings, state.wanted(topology, state.State()), live)

    assert (membership in expected.differences()) is drift

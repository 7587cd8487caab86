"""Test the connection counts of session pools."""

import json
import re

import pytest

from citadelle.base.workspace import ROOT
from citadelle.model.network import pools
from citadelle.observe import pooling
from tests.unit import factory


@pytest.mark.parametrize("clients", [[200], [30] * 7, [10] * 50])
def test_advised_connections_suffice(clients):
    """Once the advice is applied, the same clients fit and the advice does not change."""
    needed = pools.connections_needed(factory.topology(), clients)
    after = factory.topology(PG_MAX_CONNECTIONS=str(needed), PG_MEMORY_MB="65536")
    room = pools.session_capacity(after)

    assert room.shared > sum(clients)
    assert room.ceiling > max(clients)
    assert pools.connections_needed(after, clients) == needed


def test_page_and_doctor_have_the_same_words():
    """The monitoring page and the doctor describe each kind of session state alike."""
    script = (ROOT / "docker/watch/page/sessions.js").read_text()
    [kinds] = re.findall(r"KINDS = ({.*?),\n}", script, re.DOTALL)

    assert json.loads(kinds + "}") == pooling.KINDS


@pytest.mark.parametrize(("choice", "lifetimes"), [("oui", [3600, 3600]), ("non", [0, 0])])
def test_only_transaction_pools_and_chosen_databases_reuse_connections(choice, lifetimes):
    """A lifetime of zero gives each client a new backend."""
    text = "databases:\n  a: {}\n  b: {reuse_sessions: oui}\n"
    entries = pools.entries(factory.topology(databases=text, TRANSACTION_POOLING=choice))
    found = {one.name: one.lifetime for one in entries}

    assert [found[name] for name in ("a", "a_ro", "a_session", "b_session")] == [*lifetimes, 0, 60]

"""A dedicated cluster, whose databases.yml these tests write."""

import pytest

from tests.arena import raised
from tests.databases._site import Site


@pytest.fixture(scope="session")
def arena():
    """One for the session."""
    with raised("databases") as arena:
        yield arena


@pytest.fixture(scope="module")
def site(arena):
    """The same with an empty databases.yml; what a module has made goes at its end."""
    found = Site(arena.home)
    try:
        yield found
    finally:
        found.clear()

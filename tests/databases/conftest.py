"""A dedicated cluster, whose databases.yml these tests write."""

import pytest

from tests.arena import raised
from tests.databases._site import Site


@pytest.fixture(scope="session")
def arena():
    """Yield the dedicated cluster, which the whole session shares."""
    with raised("databases") as arena:
        yield arena


@pytest.fixture(scope="module")
def site(arena):
    """Yield the cluster as a Site, and drop the module's databases and roles afterwards."""
    found = Site(arena.home)
    try:
        yield found
    finally:
        found.clear()

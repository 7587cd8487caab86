"""A dedicated cluster, whose databases.yml these tests write."""

import pytest

from tests import standalone
from tests.arena import raised
from tests.databases._server import Server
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


@pytest.fixture(scope="module")
def lone_server(request):
    """Yield a PostgreSQL of the module's own; with CITADELLE_PG_IMAGE, it needs no cluster."""
    with standalone.postgresql(standalone.pg_image(request)) as name:
        found = Server(name, 5433)
        found.create()
        yield found


@pytest.fixture
def server(lone_server):
    """Return that PostgreSQL, with one empty database."""
    lone_server.reset()
    return lone_server

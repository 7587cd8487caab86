"""A dedicated cluster, whose databases.yml these tests write."""

import pytest

from citadelle.databases.imports import subscription
from tests import standalone
from tests.arena import raised
from tests.databases._pair import SOURCE_PORT, TLS, Pair
from tests.databases._server import OWNER, Server, until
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


@pytest.fixture(scope="module")
def import_source(lone_server):
    """Return a second server, which is ready to publish a database."""
    lone_server.sql(
        "ALTER SYSTEM SET wal_retrieve_retry_interval = '200ms'; SELECT pg_reload_conf();",
        "postgres",
    )
    found = Server(lone_server.name, SOURCE_PORT)
    found.create()
    found.stop()
    found.sh(TLS)
    found.start()
    return found


@pytest.fixture
def pair(import_source, server, monkeypatch):
    """Yield both servers with an empty database, and leave no subscription."""
    monkeypatch.setattr(subscription, "COPY_POLL_SECONDS", 0.1)
    source = import_source
    source.reset()
    source.sql("DROP ROLE IF EXISTS citadelle;")
    for one in (source, server):
        one.sql(f"ALTER ROLE {OWNER} RESET ALL;")
    found = Pair(source, server)
    yield found
    if found.job.known():
        server.sql(
            "ALTER SUBSCRIPTION citadelle_import DISABLE; "
            "ALTER SUBSCRIPTION citadelle_import SET (slot_name = NONE); "
            "DROP SUBSCRIPTION citadelle_import;"
        )
    until(lambda: not source.sql("SELECT pid FROM pg_stat_replication;"))

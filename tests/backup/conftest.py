"""A dedicated cluster, whose backup repository these tests disconnect and restore from."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.databases.dump.source import Source
from citadelle.model.cluster import Cluster
from tests import standalone
from tests.arena import SHORT_DRILLS, raised


@pytest.fixture(scope="session")
def arena() -> Iterator[Cluster]:
    """Yield the dedicated cluster, which the whole session shares."""
    with raised("backup", **SHORT_DRILLS) as arena:
        yield arena


@pytest.fixture(scope="module")
def copy_server(request) -> Iterator[Source]:
    """Yield one PostgreSQL that is like a restored copy; CITADELLE_PG_IMAGE spares the cluster."""
    with standalone.postgresql(standalone.pg_image(request)) as name:
        yield Source(name, "postgres")

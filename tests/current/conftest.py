"""A dedicated cluster, whose secrets these tests rotate."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.model.cluster import Cluster
from tests.arena import SHORT_DRILLS, raised


@pytest.fixture(scope="session")
def arena() -> Iterator[Cluster]:
    """Yield the dedicated cluster, which the whole session shares."""
    with raised("current", **SHORT_DRILLS) as arena:
        yield arena

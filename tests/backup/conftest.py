"""A dedicated cluster, whose backup repository these tests disconnect and restore from."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.model.cluster import Cluster
from tests.arena import raised


@pytest.fixture(scope="session")
def arena() -> Iterator[Cluster]:
    """Yield the dedicated cluster, which the whole session shares."""
    with raised("backup") as arena:
        yield arena

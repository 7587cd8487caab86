"""A dedicated cluster on two datacentres, which these tests partition, slow down and stop."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.model.cluster import Cluster
from tests.arena import raised


@pytest.fixture(scope="session")
def arena() -> Iterator[Cluster]:
    """One for the session, as `.env.example` lays the nodes out: DC1 preferred, one node remote."""
    with raised("multidc") as arena:
        yield arena

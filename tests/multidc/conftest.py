"""A dedicated cluster on two datacentres, which these tests partition, slow down and stop."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.model.cluster import Cluster
from tests.arena import raised


@pytest.fixture(scope="session")
def arena() -> Iterator[Cluster]:
    """One cluster for the session, with the default layout: dc1 preferred and one remote node."""
    with raised("multidc") as arena:
        yield arena

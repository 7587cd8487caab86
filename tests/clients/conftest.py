"""A plain PostgreSQL beside the cluster under test, for all tests of this folder."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.model.cluster import Cluster
from tests.clients import _plain


@pytest.fixture(scope="session")
def plain(cluster: Cluster) -> Iterator[_plain.Plain]:
    """The stock PostgreSQL server, which runs for the whole session."""
    if cluster.settings.pooling == "strict":
        pytest.skip("POOLING=strict : l'application n'entre pas en direct")
    with _plain.running(cluster) as found:
        yield found

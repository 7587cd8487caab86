"""A plain PostgreSQL beside the cluster under test, and the images of the drivers."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache

import pytest

from citadelle.deploy.images import image_build
from citadelle.model.cluster import Cluster
from tests.clients import _newest, _plain
from tests.clients._drivers import PROGRAMS


@pytest.fixture(scope="session")
def plain(cluster: Cluster) -> Iterator[_plain.Plain]:
    """The stock PostgreSQL server, which runs for the whole session."""
    if cluster.settings.pooling == "strict":
        pytest.skip("POOLING=strict : l'application n'entre pas en direct")
    with _plain.running(cluster, f"{cluster.name}_front") as found:
        yield found


@pytest.fixture(scope="session")
def drivers_image(cluster: Cluster) -> Callable[[str], str]:
    """A function that returns the image of Debian 13's drivers ("pinned"), or of the "newest"."""

    @cache
    def of(versions: str) -> str:
        pinned = image_build.build_standalone(cluster.settings, PROGRAMS)
        return _newest.image(pinned) if versions == "newest" else pinned

    return of

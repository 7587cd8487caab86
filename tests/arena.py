"""A cluster of its own for tests that stop, cut and kill what they like."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from citadelle.base.workspace import DISPOSABLE_VARIABLE, home
from citadelle.model.cluster import Cluster
from citadelle.operate import lifecycle
from citadelle.prove import sandbox
from citadelle.prove.mixed import verdict


@contextmanager
def raised(
    purpose: str, places: Mapping[str, object] | None = None, /, **variables: str
) -> Iterator[Cluster]:
    """Bring one up with these variables and places, and remove it whatever happens.

    The one under test will do when it was made to be broken: `nox -s verify` has such a one.
    """
    if not (places or variables) and os.environ.get(DISPOSABLE_VARIABLE):
        shared = Cluster.load(home())
        # After the last stage's fault, a node may look well, then restart to be rewound.
        lifecycle.wait_settled(shared)
        assert verdict.replication(shared) == []
        lifecycle.wait_healthy(shared)
        yield shared
        return
    cluster = sandbox.prepare(purpose, places, **variables)
    try:
        lifecycle.up(cluster)
        yield cluster
    finally:
        sandbox.remove(cluster.home)

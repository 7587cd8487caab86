"""The two loads that run during a fault: one through PgBouncer, one directly through HAProxy."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass

from citadelle.lab.load.load import Load
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.run import running
from citadelle.model.cluster import Cluster

# This load reveals a gap of a tenth of a second, and leaves two cores to the cluster.
THREADS = 4
PAUSE_SECONDS = 0.02
# docs/changements.md asks this of an application's pool, so that it leaves a pooler within the
# DRAIN_SECONDS of a rolling restart.
LIFETIME_SECONDS = 20.0
# The usual error target: each client loses only the request that it has in flight.
IN_FLIGHT = THREADS


@dataclass(frozen=True)
class Loads:
    """Writers of the ledger: ``pooled`` by PgBouncer, ``direct`` by HAProxy."""

    pooled: Load
    direct: Load

    def acknowledged(self) -> dict[str, int]:
        """Return the number of acknowledged writes so far, by the endpoint's French name."""
        sides = (("pooler", self.pooled), ("direct", self.direct))
        return {name: load.recorder.acknowledged for name, load in sides}

    def unheard(self, since: Mapping[str, int] | None = None) -> list[str]:
        """Return the endpoints without an acknowledged write, at all or ``since`` these counts."""
        before = since or {}
        return [name for name, count in self.acknowledged().items() if count == before.get(name, 0)]

    def mark(self, text: str) -> None:
        """Record an event on both timelines."""
        self.pooled.mark(text)
        self.direct.mark(text)


@contextmanager
def loading(cluster: Cluster, *, erase: bool = True) -> Iterator[Loads]:
    """Run both loads during the block; their results are ready afterwards."""
    pooled = LoadPlan(
        threads=THREADS,
        pause_seconds=PAUSE_SECONDS,
        path="pooled",
        lifetime_seconds=LIFETIME_SECONDS,
    )
    direct = LoadPlan(threads=THREADS, pause_seconds=PAUSE_SECONDS, path="rw")
    with (
        running(cluster, direct, erase=erase) as past,
        running(cluster, pooled, erase=erase) as through,
    ):
        yield Loads(through, past)

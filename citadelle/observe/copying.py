"""Waits that go on while a node copies its data, or plays what was written meanwhile: hours."""

from __future__ import annotations

from collections.abc import Callable

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import wait_until
from citadelle.clients import engine
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster

# A terabyte by a line of 100 Mbit/s takes a day.
COPY_SECONDS = 48 * 3600


def wait(
    cluster: Cluster, condition: Callable[[], str | None], what: str, seconds: float, advice: str
) -> None:
    """Wait as `wait_until` does; then for days if a node has begun to copy or to rewind.

    Raises:
        CitadelleError: also when a node begins again after ``seconds``: its copy has failed.
    """
    begun: set[str] = set()
    before: set[str] = set()
    failed: set[str] = set()

    def missing() -> str | None:
        nonlocal before
        if (found := condition()) is None:
            return None
        now = _nodes(cluster)
        failed.update((now - before) & begun)
        begun.update(now)
        before = now
        return found

    def unfailed() -> str | None:
        found = missing()
        if found and failed:
            raise CitadelleError(f"{', '.join(sorted(failed))} recommence sa copie. {advice}")
        return found

    try:
        wait_until(missing, what, seconds, advice)
    except CitadelleError:
        if not begun:
            raise
        # Who had to try twice at the beginning, before its source was ready, has not failed.
        failed.clear()
        wait_until(unfailed, what, COPY_SECONDS, advice)


def _nodes(cluster: Cluster) -> set[str]:
    """Return the nodes that take data from another one now."""
    return {
        member.name
        for member in Patroni(cluster).members()
        if member.state == "creating replica"
        or (member.state not in ("running", "streaming") and _rewinds(cluster, member.name))
    }


def _rewinds(cluster: Cluster, node: str) -> bool:
    """Tell whether pg_rewind is at work: to Patroni, PostgreSQL is only stopped then."""
    try:
        return "pg_rewind" in engine.containers.processes(cluster.topology.container(node))
    except CitadelleError:
        return False

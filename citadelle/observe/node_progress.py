"""Detect that a node is still copying, rewinding or replaying, so that a wait can be extended."""

from __future__ import annotations

import re
from collections.abc import Callable

from citadelle.base import shell
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.patroni import Patroni, PatroniState
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology

# Copying a terabyte at 100 Mbit/s takes a day.
COPY_SECONDS = 48 * 3600

ANSWER_SECONDS = 10
PROCESSES = shell.load(__file__, "list_processes.sh")
WORK = re.compile(
    r"^(\d+) (?:\S*/)?(pg_rewind|pg_basebackup|pgbackrest(?= .* restore)|postgres --single"
    r"|postgres: \S+ startup(?= *$))",
    re.MULTILINE,
)
REPLAY = re.compile(r"^\d+ postgres: \S+ startup recovering (\w+)", re.MULTILINE)
STREAMS = re.compile(r"^\d+ postgres: \S+ walreceiver", re.MULTILINE)


def wait(
    cluster: Cluster, condition: Callable[[], str | None], what: str, seconds: float, advice: str
) -> None:
    """Wait like `wait_until`, then for up to two days if a node has begun a copy or a rewind.

    Raises:
        CitadelleError: on timeout, or when a node restarts its copy after ``seconds``.
    """
    begun: set[str] = set()
    before: set[str] = set()
    failed: set[str] = set()

    def missing() -> str | None:
        nonlocal before
        if (found := condition()) is None:
            return None
        now = _copying_nodes(cluster)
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
        # An early retry, made before the source was ready, does not count as a failure.
        failed.clear()
        wait_until(unfailed, what, COPY_SECONDS, advice)


def _copying_nodes(cluster: Cluster) -> set[str]:
    """Return the nodes that are now copying or rewinding from another node."""
    return {
        member.name
        for member in Patroni(cluster).members()
        if member.state == PatroniState.CREATING_REPLICA
        or (
            member.state not in (PatroniState.RUNNING, PatroniState.STREAMING)
            and _rewinds(cluster, member.name)
        )
    }


def _rewinds(cluster: Cluster, node: str) -> bool:
    """Return whether pg_rewind is running; Patroni then only reports PostgreSQL as stopped."""
    try:
        return "pg_rewind" in engine.containers.processes(cluster.topology.container(node))
    except CitadelleError:
        return False


def markers(topology: Topology) -> set[str]:
    """Return progress markers: a new one means progress, while a failing loop repeats its own."""
    found: set[str] = set()
    for node in topology.pg:
        with ignoring(CitadelleError):
            container = topology.container(node)
            output = engine.execute(container, "sh", "-c", PROCESSES, seconds=ANSWER_SECONDS)
            found |= {f"{node} {mark}" for mark in parse_markers(output)}
    return found


def parse_markers(processes: str) -> set[str]:
    """Return one node's markers; the endless replay of a streaming replica does not count."""
    replayed = [] if STREAMS.search(processes) else REPLAY.findall(processes)
    return {*replayed, *map(" ".join, WORK.findall(processes))}

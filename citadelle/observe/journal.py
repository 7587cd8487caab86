"""Read the logs that outlive their containers: PostgreSQL's, and the journal of all the others."""

from __future__ import annotations

import heapq
import json
from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, suppress
from datetime import datetime
from typing import Any

from citadelle.clients import engine, streams
from citadelle.clients.oneoff import jobs
from citadelle.clients.oneoff.confined import Confined, Volume, owned
from citadelle.deploy import compose
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import LocatedName
from citadelle.model.topology.roles import UID, Role
from citadelle.shared.log_paths import JOURNAL, POSTGRESQL_LOG

Entry = dict[str, Any]
SEARCH = jobs.program_command("log/journal.py")
SEARCH_POSTGRESQL = jobs.program_command("log/log_files.py")


def volumes(cluster: Cluster, nodes: Iterable[str]) -> list[LocatedName]:
    """Return the journals on these nodes' machines, including those of former keepers.

    The engine is asked, because mounting a volume that does not exist yet would create it.
    """
    machines = [*dict.fromkeys(map(cluster.topology.machine, nodes))]
    found = owned(cluster, "volume", machines) if machines else []
    start = f"{cluster.name}_journal-"
    return [LocatedName(name, engine.where(name)) for name in found if name.startswith(start)]


def search(
    cluster: Cluster, journals: Collection[LocatedName], start: datetime, *words: str
) -> Iterator[Entry]:
    """Yield the entries since about ``start`` that hold one of the words, in the order of time."""
    with ExitStack() as stack:
        found = []
        for volume in journals:
            argv = _reader(cluster, volume).stream_command(*SEARCH, _since(start), *words)
            found.append(entries(stack.enter_context(streams.command(argv))))
        yield from heapq.merge(*found, key=lambda entry: entry["timestamp"])


def postgresql_command(cluster: Cluster, node: str, start: datetime) -> list[str]:
    """Return the command line of a confined container that prints a PostgreSQL's log."""
    volume = Volume(f"{cluster.name}_log-{node}", POSTGRESQL_LOG, read_only=True)
    reader = Confined(
        cluster.topology.there(compose.image(cluster, "log"), node),
        user=UID[Role.LOG],
        mounts=[volume],
        logged=False,
    )
    return reader.stream_command(*SEARCH_POSTGRESQL, _since(start), '"timestamp"')


def _since(start: datetime) -> str:
    return f"{start:%Y-%m-%dT%H:%M:%S}"


def _reader(cluster: Cluster, volume: LocatedName) -> Confined:
    return Confined(
        LocatedName(compose.image(cluster, "log"), volume.machine),
        user=UID[Role.LOG],
        mounts=[Volume(volume, JOURNAL, read_only=True)],
        logged=False,
    )


def entries(lines: Iterable[bytes]) -> Iterator[Entry]:
    """Yield the entries of some lines, except one that a power failure has cut short."""
    for line in lines:
        with suppress(ValueError):
            yield json.loads(line.decode(errors="replace"))

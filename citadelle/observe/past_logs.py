"""List the kept log lines of a period, for `invoke logs --since`, replaced containers included."""

from __future__ import annotations

import heapq
import json
from collections.abc import Collection, Iterator
from datetime import datetime

from citadelle.base.progress import printable
from citadelle.clients import streams
from citadelle.model.cluster import Cluster
from citadelle.model.topology import kept_logs
from citadelle.observe import journal, show, trail


def is_kept(cluster: Cluster, container: str) -> bool:
    """Tell whether a container's log outlives it."""
    return any(one.name == container for one in kept_logs.writers(cluster.topology))


def lines(
    cluster: Cluster, start: datetime, nodes: Collection[str], container: str = ""
) -> Iterator[str]:
    """Yield the lines kept on these nodes' machines, of one container or of all, oldest first."""
    first = f"{start:%Y-%m-%d %H:%M:%S}"
    word = f'"container":"{container}"' if container else '"timestamp"'
    kept = (
        (e["timestamp"], printable(f"{e['container']}  | {e['timestamp']} {e['message']}"))
        for e in journal.search(cluster, journal.volumes(cluster, nodes), start, word)
    )
    servers = [node for node in nodes if node in cluster.pg and container in ("", node)]
    merged = heapq.merge(kept, *(_postgresql(cluster, node, start) for node in servers))
    return (text for moment, text in merged if moment >= first)


def _postgresql(cluster: Cluster, node: str, start: datetime) -> Iterator[tuple[str, str]]:
    """Yield the time and text of PostgreSQL's lines, except the audit trail."""
    with streams.command(journal.postgresql_command(cluster, node, start)) as stream:
        for entry in journal.entries(stream):
            if entry.get("file_name") != trail.SOURCE:
                # A line that was too long may have been cut before its message.
                whole = json.dumps(entry | {"message": entry.get("message", "")})
                yield entry["timestamp"], show.log_line(f"{node}-log  | {whole}")

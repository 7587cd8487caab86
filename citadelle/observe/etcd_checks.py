"""Read from etcd's members whether their corruption checks are on: etcd ignores unknown keys."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.etcd import Etcd
from citadelle.model.cluster import Cluster

# Each check's feature gate, which is a metric from 3.6 on, and its field in 3.5's start-up line.
CHECKS = {
    "InitialCorruptCheck": "initial-corrupt-check",
    "CompactHashCheck": "compact-check-time-enabled",
}
GATE = re.compile(r'^etcd_server_feature_enabled\{name="(\w+)".*\} (\d)$', re.MULTILINE)
STARTING = '"msg":"starting an etcd server"'
# A member logs about a hundred lines when it starts.
LOG_LINES = 5000


def disabled(cluster: Cluster, node: str, lines: int = LOG_LINES) -> list[str] | None:
    """Return the checks that are off, or None if a 3.5 member started before its last ``lines``.

    Raises:
        CitadelleError: if the member does not answer, or says nothing of its checks.
    """
    if gates := dict(GATE.findall(Etcd(cluster).metrics(node))):
        return [name for name in CHECKS if gates.get(name) != "1"]
    log = engine.logs(cluster.topology.container(node), lines=lines).splitlines()
    if starts := [line for line in log if STARTING in line]:
        return [name for name, field in CHECKS.items() if f'"{field}":true' not in starts[-1]]
    if len(log) < lines:
        raise CitadelleError("son journal n'a pas sa ligne de démarrage")
    return None


def warnings(cluster: Cluster, nodes: Iterable[str]) -> Iterator[str]:
    """Yield a French warning for each of these members that has started without its checks."""
    for node in nodes:
        try:
            if off := disabled(cluster, node):
                yield (
                    f"{node} tourne sans ses contrôles de corruption ({', '.join(off)}). Prenez "
                    "une version de Citadelle qui connaît cet etcd, puis lancez « invoke up »."
                )
        except CitadelleError as error:
            yield (
                f"Les contrôles de corruption de {node} n'ont pas pu être relus ({error}) : voir "
                f"« invoke logs --node {node} »."
            )

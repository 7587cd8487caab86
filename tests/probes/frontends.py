"""Read a load balancer's frontend counters from its stats socket."""

from __future__ import annotations

import csv

from citadelle.clients import engine
from citadelle.model.topology import Topology

STATS = ("sh", "-c", "echo 'show stat' | socat - /run/haproxy/stats.sock")


def total(
    topology: Topology, balancer: str, column: str, *frontends: str, side: str = "FRONTEND"
) -> int:
    """Add up one column (`scur`, `stot`...) over some frontends of one load balancer."""
    said = engine.execute(topology.container(balancer), *STATS)
    rows = csv.DictReader(said.removeprefix("# ").splitlines())
    return sum(
        int(row[column]) for row in rows if row["svname"] == side and row["pxname"] in frontends
    )

"""Say which log keeper keeps the log of each container, and in which volumes."""

from __future__ import annotations

from citadelle.model.topology.layout import Topology
from citadelle.model.topology.roles import LOGGED, Container, Role
from citadelle.shared.log_paths import JOURNAL, SPOOL


def writers(topology: Topology) -> list[Container]:
    """Return the containers whose log goes through a spool."""
    return [one for one in topology.containers if one.role in LOGGED]


def sources(topology: Topology, keeper: str) -> dict[str, str]:
    """Return the containers that a node's keeper reads, each with the program that it runs."""
    return {c.name: LOGGED[c.role] for c in writers(topology) if topology.keeper(c.node) == keeper}


def volumes(topology: Topology) -> list[str]:
    """Return the names of the spools and of the journals, without the cluster prefix."""
    return [
        *(f"spool-{one.name}" for one in writers(topology)),
        *(f"journal-{node}" for node in topology.keepers),
    ]


def mounts(topology: Topology, container: Container) -> dict[str, tuple[str, bool]]:
    """Return a container's spools and journal, each with its mount point and whether it writes."""
    node = container.node
    if container.role is Role.LOG:
        spools = {f"spool-{name}": (f"{SPOOL}/{name}", True) for name in sources(topology, node)}
        return {f"journal-{node}": (JOURNAL, True), **spools}
    if container.role is Role.METRICS and node in topology.pg:
        # It can read only the count of refused logins there.
        return {f"journal-{node}": (JOURNAL, False)}
    return {f"spool-{container.name}": (SPOOL, True)} if container.role in LOGGED else {}

"""The container engines of the cluster's machines: Docker, or Podman by its Docker-compatible API.

Nobody asks for a machine: a name knows its own (``Located``), and a call goes to the engine that
has what it names. A plain string is for this machine's. `api`, `cli` and `podman` are for
`clients` alone (pyproject.toml, banned-api); one-off containers are `clients.confined`.
"""

from citadelle.clients.engine import compose, containers, images, networks, system, volumes
from citadelle.clients.engine.cli import ERROR_LINES, NO_DISK, unmounted
from citadelle.clients.engine.containers import Container, logs
from citadelle.clients.engine.hosts import each, where
from citadelle.clients.engine.objects import described, labels_of, names, remove
from citadelle.clients.engine.processes import exec_command, execute, interactive, spawn
from citadelle.clients.engine.system import require

__all__ = [
    "ERROR_LINES",
    "NO_DISK",
    "Container",
    "compose",
    "containers",
    "described",
    "each",
    "exec_command",
    "execute",
    "images",
    "interactive",
    "labels_of",
    "logs",
    "names",
    "networks",
    "remove",
    "require",
    "spawn",
    "system",
    "unmounted",
    "volumes",
    "where",
]

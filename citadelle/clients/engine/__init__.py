"""Drive the machines' container engines: Docker, or Podman through its Docker-compatible API.

A ``LocatedName`` carries its machine, so each call goes to the engine that has the named object. A
plain string refers to the local engine. `api`, `cli` and `podman` are private to `clients`
(pyproject.toml, banned-api). One-off containers are in `clients.oneoff`.
"""

from citadelle.clients.engine import compose, containers, images, networks, system, volumes
from citadelle.clients.engine.cli import ERROR_LINES, UnmountedDiskError, unmounted
from citadelle.clients.engine.containers import Container, logs
from citadelle.clients.engine.hosts import each, where
from citadelle.clients.engine.objects import described, labels_of, names, remove
from citadelle.clients.engine.processes import (
    exec_command,
    execute,
    interactive,
    spawn,
    stream_command,
)
from citadelle.clients.engine.reuse import reusing
from citadelle.clients.engine.system import require

__all__ = [
    "ERROR_LINES",
    "Container",
    "UnmountedDiskError",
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
    "reusing",
    "spawn",
    "stream_command",
    "system",
    "unmounted",
    "volumes",
    "where",
]

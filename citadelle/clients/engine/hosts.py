"""Find the machine that a name belongs to, and the socket of that machine's engine."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

from citadelle.clients.engine import proxies
from citadelle.clients.ssh import tunnel
from citadelle.model.topology.inventory import HERE, LocatedName, Machine

Found = TypeVar("Found")


def where(word: str) -> Machine:
    """Return the machine of a ``LocatedName``, or the local machine for a plain string."""
    return word.machine if isinstance(word, LocatedName) else HERE


def each(machines: Iterable[Machine], work: Callable[[Machine], Found]) -> dict[Machine, Found]:
    """Run ``work`` for each machine in parallel. An error is raised once all have finished."""
    asked = list(machines)
    if len(asked) == 1:
        return {asked[0]: work(asked[0])}
    with ThreadPoolExecutor(max(len(asked), 1)) as pool:
        return dict(zip(asked, pool.map(work, asked), strict=True))


def grouped(names: Iterable[str]) -> dict[Machine, list[str]]:
    """Group names by machine."""
    found: dict[Machine, list[str]] = {}
    for name in names:
        found.setdefault(where(name), []).append(name)
    return found


def is_podman(machine: Machine) -> bool:
    """Tell whether a machine was prepared for Podman."""
    return (tunnel.engine(machine) if machine.ssh else _local()).endswith(tunnel.PODMAN)


def socket(machine: Machine) -> str:
    """Return the path of an engine's socket, or "" if only the Docker client can reach it."""
    return str(tunnel.path(machine, tunnel.engine(machine))) if machine.ssh else _local()


def _local() -> str:
    if host := os.environ.get("DOCKER_HOST"):
        return host.removeprefix("unix://") if host.startswith("unix://") else ""
    if Path(tunnel.PODMAN_UNIT).exists():
        return tunnel.PODMAN
    return tunnel.DOCKER if _context() in ("", "default") else ""


def _context() -> str:
    try:
        chosen = json.loads((proxies.client_folder() / "config.json").read_bytes())[
            "currentContext"
        ]
    except (OSError, ValueError, KeyError, TypeError):
        chosen = ""
    return os.environ.get("DOCKER_CONTEXT") or str(chosen)

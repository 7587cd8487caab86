"""Read a container's log, or wait for a line in it."""

from __future__ import annotations

import functools
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta

from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import Machine
from citadelle.observe import show

# The engine usually logs a line within milliseconds, but may take seconds on a busy machine.
SECONDS = 10.0


@functools.cache
def _clock_offset(machine: Machine) -> timedelta:
    """Return by how much, at least, a server's clock is ahead of this machine's."""
    if not machine.ssh:
        return timedelta()
    there = datetime.fromisoformat(engine.api.call(machine, "/info")["SystemTime"])
    return there - datetime.now(UTC)


def since(topology: Topology, container: str, start: datetime) -> list[str]:
    """Return a container's log lines since ``start``, as `invoke logs` shows them."""
    names = [topology.container(name) for name in show.log_containers(container)]
    there = start + _clock_offset(engine.where(names[0]))
    said = "".join(engine.logs(name, there.isoformat()) for name in names)
    return [show.log_line(line) for line in said.split("\n")]


def wait(topology: Topology, containers: Iterable[str], start: datetime, *needles: str) -> str:
    """Wait for a line that contains all the strings, logged by a container since ``start``.

    Raises:
        CitadelleError: when there is none.
    """
    names, found = tuple(containers), list[str]()

    def missing() -> str | None:
        lines = (line for name in names for line in since(topology, name, start))
        found.extend(line for line in lines if all(canary in line for canary in needles))
        return None if found else f"pas de ligne avec {needles}"

    wait_until(missing, f"Journal de {', '.join(names)}", SECONDS)
    return found[0]

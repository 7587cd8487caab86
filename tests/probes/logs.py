"""Read a container's log, or wait for a line in it."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.model.topology import Topology
from citadelle.observe import show

# The engine usually logs a line within milliseconds, but may take seconds on a busy machine.
SECONDS = 10.0


def since(topology: Topology, container: str, start: datetime) -> list[str]:
    """Return a container's log lines since ``start``, as `invoke logs` shows them.

    Compose is used because it merges stdout and stderr, which `docker logs` does not.
    """
    options = ["--no-color", "--no-log-prefix", "--since", start.isoformat()]
    argv = ["compose", "--project-name", topology.settings.cluster_name]
    said = engine.cli.docker(*argv, "logs", *options, *show.log_containers(container))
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

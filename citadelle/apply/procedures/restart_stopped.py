"""Restart the containers that Docker left stopped after a reboot (`invoke start`).

When the engine starts, it starts all containers at once. A container that shares another's network
namespace (a pod's PostgreSQL, its gateway, a pooler) fails if it comes first. It is not retried,
because a restart policy only covers containers that have run (moby/moby, issue 50326).
"""

from __future__ import annotations

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.observe import translate

# How long a container may take to become healthy. After a power cut, PostgreSQL replays its WAL
# (start_period in docker/compose.yaml) on two cores that also start all the other containers.
HEALTHY_SECONDS = 300


def start(cluster: Cluster, steps: Steps) -> list[str]:
    """Start the containers that the engine failed to start; return those stopped on purpose.

    Nothing is rendered or delivered. This is also allowed during a takeover: `recovery/dr/`
    disables the restart policy of a lost site's containers, so they are not counted.

    Raises:
        CitadelleError: if there is no container at all. Also if containers do not start or are not
            healthy in time, or machines do not answer; the other containers are then running.
    """
    found, silent = containers.observe(cluster)
    if not found:
        raise CitadelleError("Aucun conteneur à relancer : « invoke up » crée le cluster.")
    left = containers.failed_to_start(cluster.topology, found)
    refused = {
        name: output for name in left if (output := _try_start(cluster.topology, name, steps))
    }
    problems = [f"{name} ne part pas : {output}" for name, output in refused.items()]
    if started := [name for name in left if name not in refused]:
        # The exporter exits when PgBouncer is down, and the engine waits up to a minute to retry.
        nodes = {c.node for c in cluster.topology.containers if c.name in started}
        beside = (c.name for c in cluster.topology.containers if c.node in nodes)
        states = containers.states(cluster.topology, found, silent)
        retried = [name for name in beside if states[name] == "restarting"]
        problems += unhealthy(cluster, [*started, *retried], steps)
    problems += [f"{reason} : rien n'y a été relancé." for reason in silent.values()]
    if problems:
        raise CitadelleError("\n".join(problems))
    if not left:
        console.print("Rien à relancer : Docker n'a échoué sur aucun conteneur.")
    return containers.stopped(cluster.topology, containers.observe(cluster)[0])


def _try_start(topology: Topology, name: str, steps: Steps) -> str:
    """Start one container; return the engine's error message, or an empty string."""
    try:
        with steps.step(f"{name} : démarrage"):
            engine.containers.start(topology.container(name))
    except CitadelleError as error:
        return str(error)
    return ""


def unhealthy(cluster: Cluster, names: list[str], steps: Steps) -> list[str]:
    """Wait for these containers to be healthy; return a French message if some are not in time."""

    def missing() -> str | None:
        seen = containers.health(cluster)
        late = [
            f"{name} : {translate.state(seen[name])}" for name in names if seen[name] != "healthy"
        ]
        return ", ".join(late) or None

    try:
        with steps.step("Santé de ce qui repart"):
            wait_until(missing, "Santé", HEALTHY_SECONDS, "Leurs journaux : « invoke logs ».")
    except CitadelleError as error:
        return [str(error)]
    return []

"""What the engine could not restart after the machine did: `invoke start`.

An engine that starts revives its containers all at once. One that lives in another's network (a
pod's PostgreSQL, its gateway, a pooler) fails when it comes first, and is not tried again: a
restart policy is for what has run (moby/moby, issue 50326).
"""

from __future__ import annotations

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, wait_until
from citadelle.clients import engine
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.observe import words

# How long a container may take to be healthy, in seconds: PostgreSQL replays its log after a power
# cut (start_period in docker/compose.yaml), on two cores that start all the others.
HEALTHY_SECONDS = 300


def start(cluster: Cluster, steps: Steps) -> list[str]:
    """Start what the engine failed to start; return what does not run because somebody stopped it.

    Nothing is rendered nor delivered. Allowed during a takeover too: the engine is forbidden to
    restart a lost site's containers (`dr/`), so they are not counted.

    Raises:
        CitadelleError: when there is no container at all; naming those that do not start or are
            not healthy in time, and the machines that do not answer. The others run.
    """
    found, silent = containers.look(cluster)
    if not found:
        raise CitadelleError("Aucun conteneur à relancer : « invoke up » crée le cluster.")
    left = containers.unstarted(cluster.topology, found)
    refused = {name: said for name in left if (said := _refusal(cluster.topology, name, steps))}
    problems = [f"{name} ne part pas : {said}" for name, said in refused.items()]
    if started := [name for name in left if name not in refused]:
        # PgBouncer's exporter exits without it, and the engine waits up to a minute to try again.
        nodes = {c.node for c in cluster.topology.containers if c.name in started}
        beside = (c.name for c in cluster.topology.containers if c.node in nodes)
        states = containers.words(cluster.topology, found, silent)
        retried = [name for name in beside if states[name] == "restarting"]
        problems += unhealthy(cluster, [*started, *retried], steps)
    problems += [f"{reason} : rien n'y a été relancé." for reason in silent.values()]
    if problems:
        raise CitadelleError("\n".join(problems))
    if not left:
        console.print("Rien à relancer : Docker n'a échoué sur aucun conteneur.")
    return containers.stopped(cluster.topology, containers.look(cluster)[0])


def _refusal(topology: Topology, name: str, steps: Steps) -> str:
    """Start one container; return what the engine says against it, or nothing."""
    try:
        with steps.step(f"{name} : démarrage"):
            engine.containers.start(topology.container(name))
    except CitadelleError as error:
        return str(error)
    return ""


def unhealthy(cluster: Cluster, names: list[str], steps: Steps) -> list[str]:
    """Wait for the health of some containers; return what is late, in French."""

    def missing() -> str | None:
        seen = containers.health(cluster)
        late = [f"{name} : {words.state(seen[name])}" for name in names if seen[name] != "healthy"]
        return ", ".join(late) or None

    try:
        with steps.step("Santé de ce qui repart"):
            wait_until(missing, "Santé", HEALTHY_SECONDS, "Leurs journaux : « invoke logs ».")
    except CitadelleError as error:
        return [str(error)]
    return []

"""What the engines say of the cluster's containers: which exist, which run, which are well."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.confined import owned
from citadelle.model.cluster import Cluster
from citadelle.model.located import Machine
from citadelle.model.topology import Topology

# What is said of a container that runs: its health, or that it has lost its pod's network.
DISCONNECTED = "disconnected"
RUNNING = ("healthy", "starting", "unhealthy", DISCONNECTED)
# ... and of one whose machine does not answer.
UNKNOWN = "unknown"
# As long as the engine waits for a check (docker/compose.yaml.j2), and a busy machine.
HEALTH_SECONDS = 6
# Each container by its own name, and why some machines do not answer.
Looked = tuple[dict[str, dict[str, Any]], dict[str, str]]


def inspected(cluster: Cluster, *machines: Machine) -> dict[str, dict[str, Any]]:
    """Return what `docker inspect` says of each container that exists, by its own name."""
    names = owned(cluster, "container", machines)
    found = engine.inspect("container", *names)
    return {cluster.topology.short(c["Name"]): c for c in found}


def look(cluster: Cluster) -> Looked:
    """Return what `inspected` does of the machines that answer, and what is said of the others."""
    silent = {}

    def of(machine: Machine) -> dict[str, dict[str, Any]]:
        try:
            return inspected(cluster, machine)
        except CitadelleError as error:
            if not machine.ssh:
                raise
            silent[machine.name] = str(error)
            return {}

    found = engine.each(cluster.topology.machines, of).values()
    return {name: container for each in found for name, container in each.items()}, silent


def silent(cluster: Cluster, nodes: Iterable[str]) -> list[str]:
    """Return those of some nodes whose machine does not answer."""
    machines = look(cluster)[1] if cluster.topology.several else {}
    return [node for node in nodes if cluster.topology.machine(node).name in machines]


def images(topology: Topology, found: dict[str, dict[str, Any]]) -> set[str]:
    """Return the identifiers of the images that containers run, each known where it runs."""
    return {topology.there(str(one["Image"]), name) for name, one in found.items()}


def health(cluster: Cluster) -> dict[str, str]:
    """Return the health of each container: ``healthy`` or the engine's word for its state."""
    return words(cluster.topology, *look(cluster))


def require_running(cluster: Cluster) -> None:
    """Raise CitadelleError unless every container runs, healthy or not."""
    down = [name for name, word in health(cluster).items() if word not in RUNNING]
    if len(down) == len(cluster.topology.containers):
        raise CitadelleError("Aucun cluster en marche : lancez « invoke certs up ».")
    if down:
        raise CitadelleError(f"Arrêtés : {', '.join(down)}. « invoke up » les relance.")


def words(
    topology: Topology, found: dict[str, dict[str, Any]], silent: dict[str, str]
) -> dict[str, str]:
    """Return one word for each container of the topology, from what `look` returned."""
    unknown = [c.name for c in topology.containers if topology.machine(c.node).name in silent]
    seen = {
        name: _word(topology.container(name), found[name]) if name in found else "absent"
        for name in topology.container_names
    }
    cut = dict.fromkeys(disconnected(topology, found), DISCONNECTED)
    return seen | cut | dict.fromkeys(unknown, UNKNOWN)


def disconnected(topology: Topology, found: dict[str, dict[str, Any]]) -> list[str]:
    """Return the containers that run in the network that their holder had before it restarted.

    That namespace has no interface left, and their health checks, on loopback, still pass.
    """
    started = {
        name: datetime.fromisoformat(one["State"]["StartedAt"])
        for name, one in found.items()
        if one["State"]["Status"] == "running"
    }
    holders = {f"container:{found[name]['Id']}": since for name, since in started.items()}
    return [
        name
        for name in topology.container_names
        if name in started
        and started[name] < holders.get(found[name]["HostConfig"]["NetworkMode"], started[name])
    ]


def _word(container: str, inspected: dict[str, Any]) -> str:
    state = inspected["State"]
    if state["Status"] != "running":
        return str(state["Status"])
    word = str(state.get("Health", {}).get("Status", "healthy"))
    # The engine asks every fifteen seconds: whoever waits asks himself.
    if word != "healthy" and _answers(container, inspected["Config"]["Healthcheck"]["Test"]):
        return "healthy"
    return word


def _answers(container: str, test: list[str]) -> bool:
    """Tell whether a container passes its own health check now."""
    argv = test[1:] if test[0] == "CMD" else ["sh", "-c", *test[1:]]
    try:
        engine.execute(container, *argv, seconds=HEALTH_SECONDS)
    except CitadelleError:
        return False
    return True


def unstarted(topology: Topology, found: dict[str, dict[str, Any]]) -> list[str]:
    """Return the containers that the engine failed to start, those that hold a network first.

    What somebody stopped or killed bears no error.
    """
    return [name for name in _down(topology, found) if found[name]["State"]["Error"]]


def without_disk(found: dict[str, dict[str, Any]]) -> list[str]:
    """Return, in French, the nodes that the engine could not start for want of a disk."""
    errors = {name: one["State"].get("Error", "") for name, one in found.items() if "-" not in name}
    return [
        f"{node} ne démarre pas : {disk} ; montez son disque, puis « invoke start »"
        for node, error in errors.items()
        if (disk := engine.unmounted(error)) and not found[node]["State"]["Running"]
    ]


def stopped(topology: Topology, found: dict[str, dict[str, Any]]) -> list[str]:
    """Return the containers that are absent or down, though the engine did not fail to start."""
    failed, down = unstarted(topology, found), _down(topology, found)
    return [
        n for n in topology.container_names if n not in found or (n in down and n not in failed)
    ]


def _down(topology: Topology, found: dict[str, dict[str, Any]]) -> list[str]:
    """Return the containers that do not run; a lost site's are forbidden to (recovery/fence.py)."""
    return [
        name
        for name in topology.container_names
        if name in found
        and found[name]["State"]["Status"] in ("created", "exited")
        and found[name]["HostConfig"]["RestartPolicy"]["Name"] != "no"
    ]

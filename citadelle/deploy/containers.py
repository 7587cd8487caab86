"""What the engines say of the cluster's containers: which exist, which run, which are well."""

from __future__ import annotations

from collections.abc import Iterable

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.confined import owned
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.machine import Machine

# What is said of a container that runs: its health, or that it has lost its pod's network.
DISCONNECTED = "disconnected"
RUNNING = ("healthy", "starting", "unhealthy", DISCONNECTED)
# ... and of one whose machine does not answer.
UNKNOWN = "unknown"
# As long as the engine waits for a check (docker/compose.yaml.j2), and a busy machine.
HEALTH_SECONDS = 6
# Each container by its own name, and why some machines do not answer.
Found = dict[str, engine.Container]
Looked = tuple[Found, dict[str, str]]


def inspected(cluster: Cluster, *machines: Machine) -> Found:
    """Return what the engines say of each container that exists, by its own name."""
    names = owned(cluster, "container", machines)
    found = engine.containers.find(*names)
    return {cluster.topology.short(c.name): c for c in found}


def look(cluster: Cluster) -> Looked:
    """Return what `inspected` does of the machines that answer, and what is said of the others."""
    silent = {}

    def of(machine: Machine) -> Found:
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


def images(topology: Topology, found: Found) -> set[str]:
    """Return the identifiers of the images that containers run, each known where it runs."""
    return {topology.there(one.image_id, name) for name, one in found.items()}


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


def words(topology: Topology, found: Found, silent: dict[str, str]) -> dict[str, str]:
    """Return one word for each container of the topology, from what `look` returned."""
    unknown = [c.name for c in topology.containers if topology.machine(c.node).name in silent]
    seen = {
        name: _word(found[name]) if name in found else "absent" for name in topology.container_names
    }
    cut = dict.fromkeys(disconnected(topology, found), DISCONNECTED)
    return seen | cut | dict.fromkeys(unknown, UNKNOWN)


def disconnected(topology: Topology, found: Found) -> list[str]:
    """Return the containers that run in the network that their holder had before it restarted.

    That namespace has no interface left, and their health checks, on loopback, still pass.
    """
    started = {name: one.started for name, one in found.items() if one.status == "running"}
    holders = {found[name].id: since for name, since in started.items()}
    return [
        name
        for name in topology.container_names
        if name in started and started[name] < holders.get(found[name].joined, started[name])
    ]


def _word(container: engine.Container) -> str:
    if container.status != "running":
        return container.status
    # The engine asks every fifteen seconds: whoever waits asks himself.
    return "healthy" if container.health == "healthy" or _answers(container) else container.health


def _answers(container: engine.Container) -> bool:
    """Tell whether a container passes its own health check now."""
    try:
        engine.execute(container.name, *container.health_check, seconds=HEALTH_SECONDS)
    except CitadelleError:
        return False
    return True


def unstarted(topology: Topology, found: Found) -> list[str]:
    """Return the containers that the engine failed to start, those that hold a network first.

    What somebody stopped or killed bears no error.
    """
    return [name for name in _down(topology, found) if found[name].error]


def without_disk(found: Found) -> list[str]:
    """Return, in French, the nodes that the engine could not start for want of a disk."""
    errors = {name: one.error for name, one in found.items() if "-" not in name}
    return [
        f"{node} ne démarre pas : {disk} ; montez son disque, puis « invoke start »"
        for node, error in errors.items()
        if (disk := engine.unmounted(error)) and not found[node].running
    ]


def stopped(topology: Topology, found: Found) -> list[str]:
    """Return the containers that are absent or down, though the engine did not fail to start."""
    failed, down = unstarted(topology, found), _down(topology, found)
    return [
        n for n in topology.container_names if n not in found or (n in down and n not in failed)
    ]


def _down(topology: Topology, found: Found) -> list[str]:
    """Return the containers that do not run; a lost site's are forbidden to (dr/fence.py)."""
    return [
        name
        for name in topology.container_names
        if name in found
        and found[name].status in ("created", "exited")
        and found[name].restart_policy != "no"
    ]

"""Inspect the cluster's containers: which exist, which are running and which are healthy."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import owned
from citadelle.deploy.placement import is_leftover
from citadelle.model.cluster import Cluster
from citadelle.model.finding import Code, Finding
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import Machine

# The state of a running container is its health, or that it has lost its pod's network.
DISCONNECTED = "disconnected"
RUNNING = ("healthy", "starting", "unhealthy", DISCONNECTED)
# The state of a container whose machine is unreachable.
UNKNOWN = "unknown"
# The engine's health check timeout (docker/compose.yaml.j2), plus a margin for a busy machine.
HEALTH_SECONDS = 6
# The containers by short name; then those together with the error of each unreachable machine.
Found = dict[str, engine.Container]
Observation = tuple[Found, dict[str, str]]


def inspected(cluster: Cluster, *machines: Machine) -> Found:
    """Return the engine's description of each existing container, by short name.

    Those that a node has left on its former server are not among them.
    """
    names = owned(cluster, "container", machines)
    found = engine.containers.find(*(n for n in names if not is_leftover(cluster.topology, n)))
    return {cluster.topology.short(c.name): c for c in found}


def observe(cluster: Cluster) -> Observation:
    """Return the containers of the reachable machines, and the error of each unreachable one."""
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


def unreachable(cluster: Cluster, nodes: Iterable[str]) -> list[str]:
    """Return those of the given nodes whose machine is unreachable."""
    machines = observe(cluster)[1] if cluster.topology.several else {}
    return [node for node in nodes if cluster.topology.machine(node).name in machines]


def images(topology: Topology, found: Found) -> set[str]:
    """Return the IDs of the images that the containers run, each tied to its machine."""
    return {topology.there(one.image_id, name) for name, one in found.items()}


def health(cluster: Cluster) -> dict[str, str]:
    """Return the health of each container: ``healthy`` or the engine's word for its state."""
    return states(cluster.topology, *observe(cluster))


def require_running(cluster: Cluster) -> None:
    """Raise CitadelleError unless every container runs, healthy or not."""
    down = [name for name, state in health(cluster).items() if state not in RUNNING]
    if len(down) == len(cluster.topology.containers):
        raise CitadelleError("Aucun cluster en marche : lancez « invoke certs up ».")
    if down:
        raise CitadelleError(f"Arrêtés : {', '.join(down)}. « invoke up » les relance.")


def states(topology: Topology, found: Found, silent: dict[str, str]) -> dict[str, str]:
    """Return the state of each container of the topology, from the result of `observe`."""
    unknown = [c.name for c in topology.containers if topology.machine(c.node).name in silent]
    seen = {
        name: _state(found[name]) if name in found else "absent"
        for name in topology.container_names
    }
    cut = dict.fromkeys(disconnected(topology, found), DISCONNECTED)
    return seen | cut | dict.fromkeys(unknown, UNKNOWN)


def disconnected(topology: Topology, found: Found) -> list[str]:
    """Return the containers left in the network namespace of a since restarted pause container.

    That namespace has no interface any more, but their health checks still pass on loopback.
    """
    started = {name: one.started for name, one in found.items() if one.status == "running"}
    pause_started = {found[name].id: since for name, since in started.items()}
    return [
        name
        for name in topology.container_names
        if name in started and started[name] < pause_started.get(found[name].joined, started[name])
    ]


def _state(container: engine.Container) -> str:
    if container.status != "running":
        return container.status
    # The engine checks only every fifteen seconds, so the check is run here to avoid waiting.
    return (
        "healthy" if container.health == "healthy" or _passes_check(container) else container.health
    )


def _passes_check(container: engine.Container) -> bool:
    """Tell whether a container passes its own health check now."""
    try:
        engine.execute(container.name, *container.health_check, seconds=HEALTH_SECONDS)
    except CitadelleError:
        return False
    return True


def failed_to_start(topology: Topology, found: Found) -> list[str]:
    """Return the containers that the engine failed to start, pause containers first.

    A container that somebody stopped or killed has no error, so it is not listed.
    """
    return [name for name in _down(topology, found) if found[name].error]


def without_disk(found: Found) -> list[Finding]:
    """Return a problem for each node that could not start because a disk is missing."""
    problems = []
    for name, container in found.items():
        is_node = "-" not in name
        if is_node and not container.running and (disk := engine.unmounted(container.error)):
            text = f"{name} ne démarre pas : {disk} ; montez son disque, puis « invoke start »"
            problems.append(Finding(Code.MISSING_DISK, text, name))
    return problems


def stopped(topology: Topology, containers: Found) -> list[str]:
    """Return the containers that are absent or stopped, except those that failed to start."""
    failed = failed_to_start(topology, containers)
    down = _down(topology, containers)
    return [
        name
        for name in topology.container_names
        if name not in containers or (name in down and name not in failed)
    ]


def _down(topology: Topology, found: Found) -> list[str]:
    """Return the stopped containers, except those of a fenced site, which must not restart."""
    return [
        name
        for name in topology.container_names
        if name in found
        and found[name].status in ("created", "exited")
        and found[name].restart_policy != "no"
    ]


def stop_batches(names: Sequence[str]) -> list[list[str]]:
    """Group the containers that can be stopped together; the pause containers come last.

    Those stop one by one: when several leave a network at once, the engine may miscount its
    endpoints, and then refuses to remove the network until it restarts (moby#42119).
    """
    pods = [name for name in names if name.endswith("-net")]
    return [[name for name in names if name not in pods], *([name] for name in pods)]

"""Containers killed, stopped, frozen, and brought back to life, through the engine."""

from __future__ import annotations

from citadelle.clients import engine
from citadelle.lab.faults import processes
from citadelle.lab.faults.fault import FaultContext
from citadelle.model.topology import Topology

# compose.yaml gives PostgreSQL as much (`stop_grace_period`).
STOP_SECONDS = 60


def order(topology: Topology) -> tuple[str, ...]:
    """Return what may be touched in the order of its revival.

    Gateways before PostgreSQL: a woken primary then meets at once whoever still knows its address.
    """
    first = (*topology.etcd, *topology.gateways, *topology.pg)
    return (*first, *(node for node in topology.nodes if node not in first))


def pod(node: str) -> tuple[str, str]:
    """Return the containers that live in a PostgreSQL node's network, its holder excepted."""
    return node, f"{node}-gw"


def kill(context: FaultContext, *names: str) -> None:
    """SIGKILL: everything in them dies at once and, unlike after a crash, stays dead."""
    engine.containers.kill(*_touch(context, *names))


def stop(context: FaultContext, *names: str) -> None:
    """Stop them as a clean shutdown of the machine does."""
    engine.containers.stop(*_touch(context, *names), grace=STOP_SECONDS)


def pause(context: FaultContext, *names: str) -> None:
    """Freeze every process; the kernel goes on answering for their sockets."""
    engine.containers.pause(*_touch(context, *names))


def stop_init(context: FaultContext, name: str) -> None:
    """SIGSTOP to process 1, from outside: from inside, the kernel protects it.

    The engine then takes the container for stopped by hand and drops its health checks (moby
    20.10, daemon/kill.go): only a restart of the container brings both back.
    """
    context.frozen.add(name)
    engine.containers.kill(*_touch(context, name), signal="STOP")


def _touch(context: FaultContext, *names: str) -> list[str]:
    context.touched.update(names)
    return [*map(context.container, names)]


def state(context: FaultContext, name: str) -> engine.Container:
    """Return what the engine says of a container."""
    return engine.containers.get(context.container(name))


def revive(context: FaultContext) -> None:
    """Wake, start or thaw whatever was touched; what runs already is left alone."""
    for name in (name for name in order(context.cluster.topology) if name in context.touched):
        seen = state(context, name)
        container = context.container(name)
        if seen.status == "paused":
            engine.containers.unpause(container)
        elif not seen.running:
            engine.containers.start(container)
        elif name in context.frozen:
            _thaw(container)


def _thaw(container: str) -> None:
    if processes.init_is_stopped(container):
        engine.containers.kill(container, signal="CONT")
        engine.containers.restart(container, grace=STOP_SECONDS)
    else:
        processes.thaw(container)

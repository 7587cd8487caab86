"""Kill, stop, pause and revive the cluster's containers through Docker."""

from __future__ import annotations

from citadelle.clients import engine
from citadelle.lab.faults import processes
from citadelle.lab.faults.fault import FaultContext
from citadelle.model.topology import Topology

# compose.yaml gives PostgreSQL as much (`stop_grace_period`).
STOP_SECONDS = 60


def order(topology: Topology) -> tuple[str, ...]:
    """Return the containers that a fault may affect, in the order in which they are revived.

    Gateways come before PostgreSQL, so that a resumed primary is at once exposed to the clients
    that still have its address.
    """
    first = (*topology.etcd, *topology.gateways, *topology.pg)
    return (*first, *(node for node in topology.nodes if node not in first))


def pod(node: str) -> tuple[str, str]:
    """Return the containers of a PostgreSQL node, except its pause container."""
    return node, f"{node}-gw"


def kill(context: FaultContext, *names: str) -> None:
    """Send SIGKILL to the containers. Unlike after a crash, Docker does not restart them."""
    engine.containers.kill(*_touch(context, *names))


def stop(context: FaultContext, *names: str) -> None:
    """Stop them as a clean shutdown of the machine does."""
    engine.containers.stop(*_touch(context, *names), grace=STOP_SECONDS)


def pause(context: FaultContext, *names: str) -> None:
    """Freeze every process; the kernel goes on answering for their sockets."""
    engine.containers.pause(*_touch(context, *names))


def stop_init(context: FaultContext, name: str) -> None:
    """Send SIGSTOP to process 1 from the host, as the kernel protects it from inside.

    Docker then treats the container as stopped by hand and drops its health checks (moby 20.10,
    daemon/kill.go). Only a restart of the container undoes both.
    """
    context.frozen.add(name)
    engine.containers.kill(*_touch(context, name), signal="STOP")


def _touch(context: FaultContext, *names: str) -> list[str]:
    context.touched.update(names)
    return [*map(context.container, names)]


def state(context: FaultContext, name: str) -> engine.Container:
    """Return the state of a container."""
    return engine.containers.get(context.container(name))


def revive(context: FaultContext) -> None:
    """Unpause, start or resume the containers that the fault affected, where needed."""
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

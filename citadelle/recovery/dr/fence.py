"""Fence the lost site: stop the containers that the engine can reach, and disable their restart.

Machines out of reach must be stopped by the hypervisor or by a person. Without either, the
remaining protection is etcd itself, which rejects its former members (see ``quorum``).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from citadelle.apply.components import lifecycle
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import Machine
from citadelle.recovery.dr import assessment


def restart_policies(topology: Topology) -> dict[str, str]:
    """Return the restart policy of every container of the lost site that the engine knows."""
    found = {}
    for name in _containers(topology):
        try:
            seen = engine.containers.get(topology.container(name))
        except CitadelleError:
            continue
        found[name] = seen.restart_policy
    return found


def stop_site(topology: Topology, known: Iterable[str]) -> list[str]:
    """Stop these containers and disable their restart; return the unreachable nodes.

    A machine that answered when the takeover began may be dead by now.
    """
    reached = set(known)

    def stop(machine: Machine) -> list[str]:
        names = [topology.container(name) for name in _containers(topology) if name in reached]
        here = [name for name in names if name.machine == machine]
        try:
            _stop(topology, here)
        except CitadelleError:
            if not machine.ssh:
                raise
            return [topology.short(name) for name in here]
        return []

    machines = dict.fromkeys(topology.machine(node) for node in _nodes(topology))
    silent = {name for names in engine.each(machines, stop).values() for name in names}
    return sorted(node for node in _nodes(topology) if node not in reached - silent)


def _stop(topology: Topology, names: Sequence[str]) -> None:
    """Stop the containers of one machine and disable their restart."""
    if not names:
        return
    engine.containers.set_restart_policy("no", *names)
    # Stop PostgreSQL first. A paused container is killed: unpaused, it would write while it stops.
    writers = {topology.container(node) for node in topology.pg}
    found = engine.containers.find(*(name for name in names if name in writers))
    # Include the stopped ones: Podman may be about to restart one under its former policy.
    gentle = [one.name for one in found if one.status != "paused"]
    engine.containers.stop(*gentle, grace=lifecycle.STOP_SECONDS)
    running = _running(names)
    try:
        engine.containers.kill(*running)
    except CitadelleError:  # the engine refuses to kill a container that has just exited
        engine.containers.kill(*_running(running))


def _running(names: Iterable[str]) -> list[str]:
    return [one.name for one in map(engine.containers.get, names) if one.running]


def restore_policies(topology: Topology, saved: dict[str, str], *nodes: str) -> None:
    """Restore the restart policies of these nodes' containers."""
    for name in _existing(topology, nodes):
        policy = saved.get(name, "unless-stopped")
        engine.containers.set_restart_policy(policy, topology.container(name))


def lift(topology: Topology, saved: dict[str, str], *nodes: str) -> None:
    """Restore the restart policies of these nodes' containers, and start them."""
    restore_policies(topology, saved, *nodes)
    for name in _existing(topology, nodes):
        engine.containers.start(topology.container(name))


def _existing(topology: Topology, nodes: Iterable[str]) -> list[str]:
    """Return these nodes' containers in start order, except those that `up` has yet to add."""
    names = (name for node in nodes for name in topology.services(node))
    return [name for name in names if engine.containers.find(topology.container(name))]


def _nodes(topology: Topology) -> tuple[str, ...]:
    """Return the lost site's nodes in stop order: PostgreSQL, etcd, HAProxy, then PgBouncer."""
    order = (*topology.pg, *topology.etcd, *topology.haproxy, *topology.pgbouncer)
    return assessment.lost_site(topology, order)


def _containers(topology: Topology) -> list[str]:
    """Return the lost site's containers in stop order; each pause container ends its pod."""
    return [name for node in _nodes(topology) for name in reversed(topology.services(node))]

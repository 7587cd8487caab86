"""Making sure that the lost site writes nothing, as far as the engine reaches.

Here one engine runs both sites, so it can stop the lost one's containers and forbid their
restart. Between real sites this is the hypervisor's or a human's work; what holds without anybody
is etcd itself, which turns its former members away (``quorum``).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from citadelle.apply import bootstrap
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.model.topology import Topology
from citadelle.model.topology.machine import Machine
from citadelle.recovery.dr import assessment


def policies(topology: Topology) -> dict[str, str]:
    """Return the restart policy of every container of the lost site that the engine knows."""
    found = {}
    for name in _containers(topology):
        try:
            seen = engine.containers.get(topology.container(name))
        except CitadelleError:
            continue
        found[name] = seen.restart_policy
    return found


def shut(topology: Topology, known: Iterable[str]) -> list[str]:
    """Stop these containers and forbid their restart; return the nodes out of reach.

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
    """Stop the containers of one machine for good."""
    if not names:
        return
    engine.containers.set_restart_policy("no", *names)
    # Who writes first; thawed, a frozen one would go on for the time of a stop.
    writers = {topology.container(node) for node in topology.pg}
    found = engine.containers.find(*(name for name in names if name in writers))
    # Running or not: Podman may be about to restart one, under its former policy.
    gentle = [one.name for one in found if one.status != "paused"]
    engine.containers.stop(*gentle, grace=bootstrap.STOP_SECONDS)
    engine.containers.kill(*(one.name for one in map(engine.containers.get, names) if one.running))


def allow(topology: Topology, kept: dict[str, str], *nodes: str) -> None:
    """Give the containers of some nodes their restart policy back."""
    for name in (name for node in nodes for name in topology.services(node)):
        policy = kept.get(name, "unless-stopped")
        engine.containers.set_restart_policy(policy, topology.container(name))


def lift(topology: Topology, kept: dict[str, str], *nodes: str) -> None:
    """Give the containers of some nodes their restart policy back, and start them."""
    allow(topology, kept, *nodes)
    for name in (name for node in nodes for name in topology.services(node)):
        engine.containers.start(topology.container(name))


def _nodes(topology: Topology) -> tuple[str, ...]:
    """Return the lost site's nodes: who writes, then who could let it, then the ways to it."""
    order = (*topology.pg, *topology.etcd, *topology.haproxy, *topology.pgbouncer)
    return assessment.lost(topology, order)


def _containers(topology: Topology) -> list[str]:
    """Return their containers in the order in which they stop: networks last."""
    return [name for node in _nodes(topology) for name in reversed(topology.services(node))]

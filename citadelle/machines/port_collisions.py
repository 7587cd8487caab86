"""Find the ports that another cluster publishes on the same servers, and propose free ones."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain

from citadelle.clients import engine
from citadelle.clients.oneoff.confined import owned
from citadelle.machines import neighbours, survey
from citadelle.machines.neighbours import Neighbour
from citadelle.model.cluster import Cluster
from citadelle.model.network.flows import published
from citadelle.model.settings import FIELDS, Settings
from citadelle.model.topology import PUBLISHED, Topology
from citadelle.model.topology.inventory import Machine, kind_of

EVERY_ADDRESS = {"", "0.0.0.0"}  # noqa: S104  # compared, never bound
# A proposal keeps the port's last two digits, and stays below Linux's ephemeral ports.
STEP, FIRST_PORT, EPHEMERAL = 100, 1024, 32768

Neighbours = Mapping[Machine, Sequence[Neighbour]]


@dataclass(frozen=True)
class Collision:
    """A collision with one cluster on one machine, in French, and whether it forbids a start."""

    machine: Machine
    message: str
    refused: bool


def find(cluster: Cluster, found: Neighbours) -> list[Collision]:
    """Return the collisions. A variable gets one new value, which is free on all these machines.

    A cluster that has data on a machine may still start there while the other one is stopped.
    """
    topology = cluster.topology
    rows = [
        (machine, neighbour, ports)
        for machine, own in found.items()
        for neighbour in own
        if (ports := contested(topology, machine, [neighbour]))
    ]
    if not rows:
        return []
    free = _replacements({port for *_, ports in rows for port in ports}, _used(cluster, found))
    collisions = []
    for machine, neighbour, ports in rows:
        wanted = _wanted(topology, machine)
        lines = ", ".join(
            f"{name}={','.join(str(free.get(p, p)) for p in _values(cluster.settings, name))}"
            for name in sorted({wanted[port] for port in ports})
        )
        message = (
            f"le cluster « {neighbour.name} » y publie déjà {', '.join(map(str, sorted(ports)))} : "
            f"écrivez dans .env {lines}, puis mettez le pare-feu à jour (« invoke flows »)"
        )
        held = contested(topology, machine, [neighbour], stopped=False)
        refused = bool(held) or not owned(cluster, "volume", [machine])
        collisions.append(Collision(machine, message, refused))
    return collisions


def refusals(cluster: Cluster) -> list[str]:
    """Return, in French, the collisions that keep the cluster from starting."""
    found = engine.each(cluster.topology.reachable, lambda one: neighbours.find(cluster, one))
    return [f"{one.machine.name} : {one.message}." for one in find(cluster, found) if one.refused]


def contested(
    topology: Topology, machine: Machine, others: Iterable[Neighbour], *, stopped: bool = True
) -> set[int]:
    """Return the cluster's ports on a machine that others publish on the same address."""
    ours = machine.address if topology.several else topology.settings.bind_address
    return _wanted(topology, machine).keys() & {
        port
        for address, port in _bindings(others, stopped=stopped)
        if address == ours or {address, ours} & EVERY_ADDRESS
    }


def _bindings(others: Iterable[Neighbour], *, stopped: bool = True) -> Iterator[tuple[str, int]]:
    for service in chain.from_iterable(one.services for one in others):
        if stopped or service.container.running:
            yield from ((p.address, int(p.number)) for p in service.asked_ports if p.number)


def _wanted(topology: Topology, machine: Machine) -> dict[int, str]:
    """Return the variable of each port that a machine publishes, even if no flow uses it."""
    if not topology.several:
        return {one.port: PUBLISHED[one.service][0].upper() for one in topology.endpoints}
    kinds = (kind_of(node) for node in topology.nodes if topology.machine(node) == machine)
    names = chain.from_iterable(map(partial(published, topology), kinds))
    return {port: name for name in names for port in _values(topology.settings, name)}


def _values(settings: Settings, variable: str) -> tuple[int, ...]:
    value = getattr(settings, variable.lower())
    return value if isinstance(value, tuple) else (value,)


def _used(cluster: Cluster, found: Neighbours) -> set[int]:
    """Return the ports of ``.env``, of the other clusters, and of the machines' own programs."""
    ours = (_values(cluster.settings, n) for n in FIELDS if n.endswith(("_PORT", "_PORTS")))
    listening = (seen.ports for seen in engine.each(found, survey.inspect).values())
    return {port for _, port in _bindings(chain(*found.values()))}.union(*ours, *listening)


def _replacements(ports: Iterable[int], used: set[int]) -> dict[int, int]:
    found: dict[int, int] = {}
    for port in sorted(ports):
        candidates = chain(range(port + STEP, EPHEMERAL, STEP), range(FIRST_PORT, EPHEMERAL))
        found[port] = next(n for n in candidates if n not in used and n not in found.values())
    return found

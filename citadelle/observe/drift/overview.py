"""Gather the drift of every proxy and pooler, and print the drift of a cluster."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import console, plain, warn
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.drift import Drift, Effect, Repair
from citadelle.model.topology import Topology
from citadelle.observe.drift import poolers, proxies
from citadelle.observe.drift.poolers import Pooler
from citadelle.observe.drift.proxies import Proxy


@dataclass(frozen=True)
class Runtime:
    """The runtime state of the proxies and poolers; ``silent`` has the error of each other one."""

    proxies: Sequence[Proxy] = ()
    poolers: Sequence[Pooler] = ()
    silent: dict[str, str] = field(default_factory=dict)

    @property
    def drift(self) -> list[Drift]:
        """What was changed through their sockets and consoles."""
        components: list[Proxy | Pooler] = [*self.proxies, *self.poolers]
        return [found for one in components for found in one.drift()]


def runtime(topology: Topology, among: Collection[str] | None = None) -> Runtime:
    """Read the proxies and the poolers in parallel; ``among`` selects some containers."""
    readers = dict.fromkeys(proxies.names(topology), True) | dict.fromkeys(
        topology.pgbouncer, False
    )
    names = [name for name in topology.present(readers) if among is None or name in among]

    def one(name: str) -> Proxy | Pooler | str:
        try:
            return proxies.read(topology, name) if readers[name] else poolers.read(topology, name)
        except CitadelleError as error:
            return str(error)

    with ThreadPoolExecutor(len(readers)) as pool:
        found = dict(zip(names, pool.map(one, names), strict=True))
    return Runtime(
        [one for one in found.values() if isinstance(one, Proxy)],
        [one for one in found.values() if isinstance(one, Pooler)],
        {name: error for name, error in found.items() if isinstance(error, str)},
    )


def of_running(cluster: Cluster, looked: containers.Observation | None = None) -> Runtime:
    """Read the proxies and the poolers that are healthy; a frozen one would delay the rest."""
    states = containers.states(cluster.topology, *(looked or containers.observe(cluster)))
    return runtime(cluster.topology, [name for name, word in states.items() if word == "healthy"])


def warnings(found: Sequence[Drift]) -> Iterator[str]:
    """Yield one French line on the drift that `up` leaves and that is more than information."""
    if left := [one for one in found if one.repair in (Repair.ON_REQUEST, Repair.MANUAL)]:
        first = next((one for one in left if one.effect is not Effect.NONE), left[0])
        count = quantity(len(left), "changement fait")
        yield f"{count} à la main (« invoke plan ») : {first}{'…' if len(left) > 1 else ''}"


def show(found: Sequence[Drift]) -> None:
    """Print each drift that `up` leaves, with the ways on; then what is only information."""
    if left := [one for one in found if one.repair in (Repair.ON_REQUEST, Repair.MANUAL)]:
        warn("Changé à la main ; « invoke up » seul n'y touche pas :")
    for one in left:
        console.print(plain(f"  • {one}\n    → {one.remedy}"), soft_wrap=True, highlight=False)
    if kept := [one for one in found if one.repair is Repair.NEVER]:
        console.print("Pour information, ces réglages de rôles ne sont pas dans databases.yml :")
    for one in kept:
        console.print(plain(f"  • {one.title} : {one.found}"), soft_wrap=True, highlight=False)

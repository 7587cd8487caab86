"""Find a link between machines or datacentres that drops large packets (docker/monitor/link.py)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from itertools import permutations

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.deploy import containers
from citadelle.model.finding import Code, Finding
from citadelle.model.topology import Topology

PROGRAM = ("/opt/patroni/bin/python3", "-m", "monitor.link")
SECONDS = 20


def problems(topology: Topology, states: Mapping[str, str]) -> Iterator[Finding]:
    """Try each direction between the running PostgreSQL nodes, and yield the faulty links."""
    running = [node for node in topology.pg if states[node] in containers.RUNNING]
    pairs = [pair for pair in permutations(running, 2) if len(_ends(topology, *pair)) > 1]

    def drops(pair: tuple[str, str]) -> bool:
        source, target = pair
        argv = (*PROGRAM, target, str(topology.settings.pg_port))
        try:
            return engine.execute(topology.container(source), *argv, seconds=SECONDS) == "True"
        except CitadelleError:  # a node that does not answer is reported separately
            return False

    with ThreadPoolExecutor() as pool:
        results = list(pool.map(drops, pairs))
    faulty = {_ends(topology, *pair) for pair, lost in zip(pairs, results, strict=True) if lost}
    for one, other in sorted(faulty):
        text = f"le lien entre {one} et {other} perd les gros paquets, et pas les petits"
        remedy = (
            "donnez aux machines la MTU de ce lien (« invoke machines.check » la vérifie), ou "
            "laissez-y passer l'ICMP « fragmentation needed »"
        )
        yield Finding(Code.MACHINE_NETWORK, text, remedy=remedy)


def _ends(topology: Topology, *nodes: str) -> tuple[str, ...]:
    """Return the datacentres of these nodes if they differ, and otherwise their machines."""
    sites = {topology.datacenter(node) for node in nodes}
    machines = {topology.machine(node).name for node in nodes}
    return tuple(sorted(sites if len(sites) > 1 else machines))

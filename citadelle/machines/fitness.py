"""Check that the machines can host the cluster and reach each other, without installing anything.

Published ports take another path through the firewall than ordinary ones, so a temporary container
publishes the ports of the flow table during the test. Nothing listens in it: a refused connection
proves that it was reached. A firewall that rejects with a TCP reset therefore looks like an open
port, whereas one that drops packets or reports the rejection does not.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from rich.table import Table

from citadelle import pki
from citadelle.base.numbers import decimal
from citadelle.base.progress import Steps, plain, table
from citadelle.clients import engine
from citadelle.clients.ssh import UnreachableError
from citadelle.machines import hardening, preflight, reach, survey
from citadelle.machines.reach import BlockedFlow
from citadelle.machines.survey import Survey
from citadelle.model.cluster import Cluster
from citadelle.model.network.firewall import OpenPort, open_ports
from citadelle.model.topology.machine import Machine


@dataclass
class Fitness:
    """The problems found on one machine. ``seen`` is None if it does not answer."""

    problems: list[str]
    seen: Survey | None = None
    # These ports are needed by the nodes and still free. The set is empty after deployment.
    free: set[int] = field(default_factory=set)
    # Another program uses these ports, so reaching them would prove nothing about a node.
    taken: set[int] = field(default_factory=set)
    mtu_tried: bool = True


def check(cluster: Cluster, steps: Steps) -> dict[Machine, Fitness]:
    """Check every machine, then the network paths between those that answer."""
    listeners = open_ports(cluster.topology)
    with steps.step("Chaque machine : SSH, moteur, horloge, place, ports"):
        found = engine.each(
            cluster.topology.machines, lambda one: _check_machine(cluster, one, listeners)
        )
    with steps.step("D'une machine à l'autre : les ports de la table des flux"):
        closed = _test_flows(found, listeners)
        answering = [machine for machine, one in found.items() if one.seen]
        lost = engine.each(answering, lambda one: reach.check_mtu(one, answering))
    for machine, (problems, tried) in lost.items():
        found[machine].problems += problems
        found[machine].mtu_tried = tried
    for source, listener in closed:
        found[listener.machine].problems.append(
            f"{source.name} n'atteint pas le port {listener.port} ({listener.target}) : "
            "laissez entrer "
            f"{source.address} (« invoke flows »), et passer les ponts de Docker dans la chaîne "
            "forward (docs/serveurs.md)"
        )
    return found


def _test_flows(found: dict[Machine, Fitness], listeners: Iterable[OpenPort]) -> list[BlockedFlow]:
    """Return the blocked flows from machines that answer to machines whose engine works."""
    free = {
        machine: one.free
        for machine, one in found.items()
        if (seen := one.seen) and seen.engine
        if not [*survey.blocking(seen), *hardening.network_problems(seen.facts)]
    }
    flows = [
        replace(
            listener, sources=tuple(source for source in listener.sources if found[source].seen)
        )
        for listener in listeners
        if listener.machine in free and listener.port not in found[listener.machine].taken
    ]
    return reach.blocked_flows([flow for flow in flows if flow.sources], free)


def _check_machine(cluster: Cluster, machine: Machine, listeners: list[OpenPort]) -> Fitness:
    try:
        seen = survey.inspect(machine)
    except UnreachableError as error:
        return Fitness([str(error).removeprefix(f"{machine.name} : ")])
    fitness = Fitness(list(survey.problems(seen)), seen)
    if seen.engine:
        fitness.problems += preflight.foreign_objects(cluster, machine)
        if engine.names("container", [machine], ca=pki.fingerprint(cluster.home)):
            return fitness  # the cluster is already deployed there
    wanted = {listener.port for listener in listeners if listener.machine == machine}
    fitness.problems += survey.capacity_problems(seen, wanted)
    if machine.address in seen.facts.get("address", []):
        fitness.free, fitness.taken = wanted - seen.ports, wanted & seen.ports
    return fitness


def as_table(found: dict[Machine, Fitness]) -> Table:
    """Return a table with one line for each problem."""
    grid = table("Machines", "Machine", "État")
    for machine, fitness in found.items():
        for problem in fitness.problems:
            grid.add_row(machine.name, f"[red]✘[/] {plain(problem)}")
        if not fitness.problems and fitness.seen:
            grid.add_row(machine.name, f"[green]✔[/] {_ready(fitness.seen)}")
        if fitness.seen and (unread := ", ".join(fitness.seen.facts.get("unread", ()))):
            grid.add_row(
                machine.name, f"[yellow]⚠[/] illisible, donc pas vérifié : {plain(unread)}"
            )
        if not fitness.mtu_tried:
            grid.add_row(machine.name, "[yellow]⚠[/] MTU non essayée : ping n'y passe pas")
    return grid


def _ready(seen: Survey) -> str:
    memory, disk = (decimal(seen.number(fact) / 2**20) for fact in ("memory", "disk"))
    return f"{seen.engine}, libres : mémoire {memory} Gio, disque {disk} Gio"

"""Check that the machines can host the cluster and reach each other, without installing anything.

Published ports take another path through the firewall than ordinary ones, so a temporary container
publishes the ports of the flow table during the test. Nothing listens in it: a refused connection
proves that it was reached. A firewall that rejects with a TCP reset therefore looks like an open
port, whereas one that drops packets or reports the rejection does not.
"""

from __future__ import annotations

import io
import tarfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace

from rich.table import Table

from citadelle import pki
from citadelle.base import shell
from citadelle.base.numbers import decimal
from citadelle.base.progress import Steps, plain, table
from citadelle.clients import engine, ssh
from citadelle.clients.engine import api_version
from citadelle.clients.oneoff.confined import Bind, Confined
from citadelle.clients.ssh import UnreachableError
from citadelle.machines import filters, neighbours, port_collisions, preflight, subnet, survey
from citadelle.machines.survey import Survey
from citadelle.model.cluster import Cluster
from citadelle.model.network.firewall import OpenPort, open_ports
from citadelle.model.topology.inventory import LocatedName, Machine

PROBE_IMAGE = "citadelle-ports"
# The image has only symlinks into the host's /usr, so nothing is downloaded or transferred.
LINKS = ("bin", "lib", "lib64")
# The container outlives all the attempts, and exits by itself if nothing removes it.
LIFE_SECONDS = 60
# A lost packet is retransmitted after one second.
TRY_SECONDS = 3
CONNECT_SCRIPT = shell.load(__file__, "probe_ports.sh", try_seconds=TRY_SECONDS)
MTU_SCRIPT = shell.load(__file__, "probe_mtu.sh")
# A blocked flow is a source machine and the listener that it cannot reach.
BlockedFlow = tuple[Machine, OpenPort]


@dataclass
class Fitness:
    """The problems found on one machine. ``seen`` is None if it does not answer."""

    problems: list[str]
    seen: Survey | None = None
    # These ports are needed by the nodes and still free. The set is empty after deployment.
    free: set[int] = field(default_factory=set)
    # Another program uses these ports, so reaching them would prove nothing about a node.
    taken: set[int] = field(default_factory=set)
    warnings: list[str] = field(default_factory=list)
    # This is false if no container can be expected to start, which a problem then explains.
    runs_containers: bool = False
    others: list[neighbours.Neighbour] = field(default_factory=list)


def check(cluster: Cluster, steps: Steps) -> dict[Machine, Fitness]:
    """Check every machine, then the network paths between those that answer."""
    listeners = open_ports(cluster.topology)
    with steps.step("Chaque machine : SSH, moteur, horloge, place, ports, routes, filtre des pods"):
        found = engine.each(
            cluster.topology.machines, lambda one: _check_machine(cluster, one, listeners)
        )
        facts = {machine: one.seen.facts for machine, one in found.items() if one.seen}
        for overlap in subnet.overlaps(cluster, facts):
            own = found[overlap.machine]
            (own.problems if overlap.refused else own.warnings).append(overlap.message)
        for collision in port_collisions.find(cluster, {one: found[one].others for one in facts}):
            own = found[collision.machine]
            (own.problems if collision.refused else own.warnings).append(collision.message)
    with steps.step("D'une machine à l'autre : les ports de la table des flux"):
        closed = _test_flows(found, listeners)
        lost = engine.each(facts, lambda one: check_mtu(one, facts))
    for machine, (problems, tried) in lost.items():
        found[machine].problems += problems
        found[machine].warnings += [] if tried else ["MTU non essayée : ping n'y passe pas"]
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
        if one.runs_containers and one.seen and not [*survey.network_problems(one.seen.facts)]
    }
    flows = [
        replace(
            listener, sources=tuple(source for source in listener.sources if found[source].seen)
        )
        for listener in listeners
        if listener.machine in free and listener.port not in found[listener.machine].taken
    ]
    return blocked_flows([flow for flow in flows if flow.sources], free)


def _check_machine(cluster: Cluster, machine: Machine, listeners: list[OpenPort]) -> Fitness:
    try:
        seen = survey.inspect(machine)
    except UnreachableError as error:
        return Fitness([str(error).removeprefix(f"{machine.name} : ")])
    fitness = Fitness(list(survey.problems(seen)), seen)
    if unread := ", ".join(seen.facts.get("unread", ())):
        fitness.warnings.append(f"illisible, donc pas vérifié : {unread}")
    fitness.warnings += survey.selinux_warnings(seen)
    if seen.engine and not [*survey.blocking(seen)]:
        refused = [*api_version.refusals(machine)]
        problems, warnings = (refused, []) if refused else filters.check(cluster.topology, seen)
        fitness.problems += problems
        fitness.warnings += warnings
        fitness.runs_containers = not problems
    if seen.engine:
        fitness.problems += preflight.foreign_objects(cluster, machine)
        fitness.others = neighbours.find(cluster, machine)
        fitness.warnings += map(str, fitness.others)
        if engine.names("container", [machine], ca=pki.fingerprint(cluster.home)):
            return fitness  # the cluster is already deployed there
    wanted = {listener.port for listener in listeners if listener.machine == machine}
    contested = port_collisions.contested(cluster.topology, machine, fitness.others)
    fitness.problems += survey.capacity_problems(seen, wanted - contested)
    if machine.address in seen.facts.get("address", []):
        fitness.taken = wanted & (seen.ports | contested)
        fitness.free = wanted - fitness.taken
    return fitness


def as_json(found: dict[Machine, Fitness]) -> dict[str, object]:
    """Return what ``machines.check --json`` prints; its keys are a stable interface."""
    machines = [
        {"name": machine.name, "problems": fitness.problems, "warnings": fitness.warnings}
        for machine, fitness in found.items()
    ]
    return {"machines": machines}


def as_table(found: dict[Machine, Fitness]) -> Table:
    """Return a table with one line for each problem or warning."""
    grid = table("Machines", "Machine", "État")
    for machine, fitness in found.items():
        for problem in fitness.problems:
            grid.add_row(machine.name, f"[red]✘[/] {plain(problem)}")
        if not fitness.problems and fitness.seen:
            grid.add_row(machine.name, f"[green]✔[/] {_ready(fitness.seen)}")
        for warning in fitness.warnings:
            grid.add_row(machine.name, f"[yellow]⚠[/] {plain(warning)}")
    return grid


def _ready(seen: Survey) -> str:
    memory, disk = (decimal(seen.number(fact) / 2**20) for fact in ("memory", "disk"))
    confined = ", conteneurs confinés par SELinux" if seen.selinux_confines else ""
    return f"{seen.engine}{confined}, libres : mémoire {memory} Gio, disque {disk} Gio"


def blocked_flows(
    listeners: Sequence[OpenPort], free: Mapping[Machine, set[int]]
) -> list[BlockedFlow]:
    """Test all flows in parallel and return the blocked ones. ``free`` ports have no owner yet."""
    sources = dict.fromkeys(source for listener in listeners for source in listener.sources)
    used = {(listener.machine, listener.port) for listener in listeners}
    with ExitStack() as stack:
        for machine, ports in free.items():
            if own := [port for port in ports if (machine, port) in used]:
                stack.enter_context(_published(machine, own))
        tried = engine.each(sources, lambda source: _unreachable(source, listeners))
    return [(source, listener) for source, found in tried.items() for listener in found]


def check_mtu(source: Machine, others: Iterable[Machine]) -> tuple[list[str], bool]:
    """Return, in French, where full-size packets are lost, and whether every path was tested."""
    names = {one.address: one.name for one in others if one.address and one != source}
    output = ssh.run(
        source, MTU_SCRIPT, stdin="".join(f"{one}\n" for one in names).encode()
    ).splitlines()
    lost = [
        f"ses paquets de {size} octets se perdent vers {names[address]} : donnez aux cartes des "
        f"deux machines la MTU du lien (« tracepath {address} »)"
        for address, _, size in sorted(line.partition(" ") for line in output)
        if address in names and size
    ]
    return lost, names.keys().isdisjoint(output)


def _unreachable(source: Machine, listeners: Sequence[OpenPort]) -> list[OpenPort]:
    """Return the listeners that a machine needs and cannot reach."""
    wanted = {f"{e.machine.address} {e.port}": e for e in listeners if source in e.sources}
    output = ssh.run(source, CONNECT_SCRIPT, stdin="\n".join([*wanted, ""]).encode())
    return [wanted[line] for line in output.splitlines() if line in wanted]


@contextmanager
def _published(machine: Machine, ports: Iterable[int]) -> Iterator[None]:
    """Publish ports on a machine from an idle container."""
    image = LocatedName(PROBE_IMAGE, machine)
    published = [f"{machine.address}:{port}:{port}" for port in ports]
    idle = Confined(
        image, "bridge", 65534, mounts=[Bind("/usr", "/usr", read_only=True)], ports=published
    )
    engine.images.create(image, _links())
    try:
        container = idle.spawn("sleep", str(LIFE_SECONDS))
        try:
            yield
        finally:
            engine.containers.remove(container)
    finally:
        engine.images.remove(image)


def _links() -> bytes:
    """Return the single layer of the probe image, as a tar archive."""
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name in LINKS:
            link = tarfile.TarInfo(name)
            link.type, link.linkname = tarfile.SYMTYPE, f"usr/{name}"
            tar.addfile(link)
    return archive.getvalue()

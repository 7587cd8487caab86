"""Check that the virtual IP address is available, and find the machines that hold it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from ipaddress import IPv4Interface

from citadelle.base import shell
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, ssh
from citadelle.clients.oneoff.confined import owned
from citadelle.deploy.containers import RUNNING
from citadelle.machines import neighbours
from citadelle.model.cluster import Cluster
from citadelle.model.network import vip
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import Machine

PATH = "PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin LC_ALL=C; export PATH LC_ALL\n"
ADDRESSES = PATH + "ip -o -4 address"


def refusals(cluster: Cluster) -> Iterator[str]:
    """Yield, in French, why the machines cannot take the virtual address. Nothing is changed."""
    topology, wanted = cluster.topology, cluster.settings.virtual_address
    if wanted is None:
        return
    start = f"VIRTUAL_ADDRESS = {wanted}"
    found = engine.each(topology.reachable, _addresses)
    candidates = [topology.machine(node) for node in topology.present(topology.vip_nodes)]
    wrong = [
        f"{start} : le réseau de {machine.name} est {own.network} (« ip address »). Prenez-y une "
        "adresse libre, avec ce masque."
        for machine in candidates
        for own in found[machine]
        if str(own.ip) == machine.address and own.network != wanted.network
    ]
    yield from wrong
    if wrong or not candidates or _in_service(cluster):
        return
    if rival := next(_rivals(cluster, candidates), None):
        yield (
            f"{start} : {rival}. Prenez une adresse libre dont le dernier octet diffère, car il "
            "sert d'identifiant VRRP."
        )
    elif owners := [m.name for m, own in found.items() if wanted.ip in {one.ip for one in own}]:
        yield f"{start} est déjà une adresse de {', '.join(owners)} : prenez-en une libre."
    elif card := neighbour(candidates[0], topology.vip):
        yield (
            f"{start} est déjà prise : la carte {card} y répond, vue de {candidates[0].name}. "
            "Prenez-en une libre ; si elle vient d'être libérée, relancez dans une minute."
        )


def _rivals(cluster: Cluster, machines: list[Machine]) -> Iterator[str]:
    """Yield, in French, the other clusters, even stopped, whose address ends as ours does."""
    ending = f".{cluster.topology.vip.rpartition('.')[2]}"
    for machine in machines:
        for other in neighbours.find(cluster, machine):
            for service in other.services:
                if (address := service.container.labels.get("address", "")).endswith(ending):
                    yield f"le cluster « {other.name} » a {address} sur {machine.name}"


def _addresses(machine: Machine) -> list[IPv4Interface]:
    rows = (line.partition(" inet ")[2] for line in ssh.run(machine, ADDRESSES).splitlines())
    return [IPv4Interface(row.split()[0]) for row in rows if row]


def _in_service(cluster: Cluster) -> bool:
    """Tell whether this cluster's keepalived already runs for the address, which is then ours."""
    names = owned(cluster, "container", address=cluster.topology.vip)
    return any(one.running for one in engine.containers.find(*names))


def neighbour(machine: Machine, address: str) -> str | None:
    """Return the MAC address of the host that answers for an address on a machine's network."""
    probe = shell.load(__file__, "probe_neighbour.sh", address=address)
    output = ssh.run(machine, PATH + probe)
    card = output.partition(" lladdr ")[2].split()
    return card[0] if card and "FAILED" not in card else None


def holders(topology: Topology, states: Mapping[str, str]) -> list[str]:
    """Return the machines that hold the virtual address, among those where keepalived runs."""
    found = []
    for node in topology.vip_nodes:
        if states[name := vip.container(node)] in RUNNING:
            with ignoring(CitadelleError):  # it has just ended
                if engine.execute(topology.container(name), *address_command(topology)).strip():
                    found.append(topology.machine(node).name)
    return found


def address_command(topology: Topology) -> tuple[str, ...]:
    """Return a command that prints the virtual address only on a machine that holds it."""
    return ("ip", "-o", "-4", "address", "show", "to", f"{topology.vip}/32")


def problem(topology: Topology, machines: list[str]) -> str | None:
    """Return the problem, in French, unless exactly one machine holds the virtual address."""
    if not topology.vip or len(machines) == 1:
        return None
    if machines:
        return (
            f"{', '.join(machines)} portent toutes {topology.vip} : laissez passer VRRP entre "
            "elles (« invoke flows »)"
        )
    logs = f"invoke logs --node {vip.container(topology.vip_nodes[0])}"
    return f"aucune machine joignable ne porte {topology.vip} (« {logs} »)"

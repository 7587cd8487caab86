"""Validate a multi-machine inventory: distinct machines, addresses and ports."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import IPv4Address

from citadelle.model.network.flows import published
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import KINDS, TITLES, kind_of, refusal


def _multi_machine_errors(topology: Topology) -> Iterator[str]:
    """Yield the errors that only an inventory of several machines can have."""
    yield from _machines_are_distinct(topology)
    yield from _ports_are_distinct(topology)


def _virtual_address_errors(topology: Topology) -> Iterator[str]:
    """Yield the reasons why VIRTUAL_ADDRESS could not fail over between two machines."""
    if (wanted := topology.settings.virtual_address) is None:
        return
    start = f".env : VIRTUAL_ADDRESS = {wanted}"
    known = {machine.address: machine.name for machine in topology.machines if machine.address}
    if not topology.several:
        yield f"{start} demande plusieurs machines (docs/machines.md) ; sur une seule, BIND_ADDRESS"
    elif topology.vip in known:
        yield f"{start} est l'adresse de {known[topology.vip]} : prenez-en une libre"
    elif wanted.ip in topology.settings.subnet:
        yield f"{start} est dans SUBNET : prenez-la dans le réseau des machines"
    elif not any(IPv4Address(address) in wanted.network for address in known):
        yield f"{start} est hors du réseau des machines ({', '.join(known)})"
    elif len(topology.vip_nodes) <= 1:
        able = ", ".join(topology.machine(node).name for node in topology.vip_nodes) or "aucune"
        yield (
            f"{start} : il faut dans {wanted.network} deux machines qui aient chacune un HAProxy "
            f"et un PgBouncer (machines.yml : {able})"
        )


def _machines_are_distinct(topology: Topology) -> Iterator[str]:
    """Each machine needs its own SSH destination and address, and at most one node of a kind."""
    inventory = topology.inventory
    seen: dict[str, str] = {}
    by_ssh: dict[str, str] = {}
    for machine in inventory.machines:
        if first := by_ssh.get(machine.ssh):
            same = f"même « ssh » que {first}" if machine.ssh else f"sans « ssh », comme {first}"
            yield refusal(machine.line, f"{machine.name} : {same}, ce serait la même machine")
        by_ssh[machine.ssh] = machine.name
        if not machine.address:
            yield refusal(machine.line, f"{machine.name} : address manque, les autres l'emploient")
        elif first := seen.get(machine.address):
            yield refusal(machine.line, f"{machine.name} a l'adresse de {first}")
        seen[machine.address] = machine.name
        for kind in KINDS:
            both = [node for node in inventory.of(kind) if node.machine == machine.name]
            if len(both) > 1:
                names = ", ".join(node.name for node in both)
                text = f"{names} sur {machine.name} mourraient ensemble : un {TITLES[kind]}"
                yield refusal(both[-1].line, f"{text} par machine")


def _ports_are_distinct(topology: Topology) -> Iterator[str]:
    """All the nodes of a machine are published on its one address, so their ports must differ."""
    for machine in topology.inventory.machines:
        own = (node.name for node in topology.inventory.nodes if node.machine == machine.name)
        seen: dict[int, str] = {}
        for name in (port for kind in dict.fromkeys(map(kind_of, own)) for port in published(kind)):
            number = int(getattr(topology.settings, name.lower()))
            if first := seen.get(number):
                yield f".env : {first} et {name} = {number}, tous deux publiés par {machine.name}"
            seen[number] = name

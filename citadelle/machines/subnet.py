"""Find what SUBNET overlaps on the servers, and propose a range that overlaps nothing.

The routes of the cluster's bridges take precedence over a wider route. A server and its pods
therefore no longer reach a host of the site whose address is in SUBNET.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from dataclasses import dataclass
from ipaddress import IPv4Network
from itertools import chain

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import warn
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import owned
from citadelle.deploy import compose
from citadelle.machines import survey
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.network_variables import is_address
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import Machine

# Proposals come from these ranges, in order. Docker takes its own networks from 172.17.0.0 upwards.
RANGES = ("10.209.0.0/16", "172.16.0.0/16", "192.168.128.0/17", "172.16.0.0/12")
# This matches a line of `ip -o route`: its type if it is not unicast, then its destination.
ROUTE = re.compile(r"(?:([a-z]+) )?(\d[\d./]+) ")
# A route of these types states that no host is in its range.
UNUSED = ("blackhole", "unreachable", "prohibit")
# A shorter prefix is a default route in several parts, as a VPN sets it (0.0.0.0/1).
SHORTEST_PREFIX = 8
# The engine describes these bridges itself: Docker's, and those that Citadelle names under Podman.
BRIDGE = re.compile(r" dev (br-[0-9a-f]{12}|ctd[a-z][0-9a-f]{11}) ")
# Each of these settings holds the address or the DNS name of one of the site's servers.
SERVERS = (
    "ldap",
    "syslog",
    "alert_mail",
    "alert_webhook",
    "alert_heartbeat",
    "backup_copy",
    "backup_s3",
    "import",
)


@dataclass(frozen=True)
class Used:
    """A range that serves something else, described in French.

    The ``reserved`` parts of a route are those that a narrower route declares unused.
    """

    network: IPv4Network
    description: str
    reserved: tuple[IPv4Network, ...] = ()
    by_engine: bool = False

    def overlaps(self, subnet: IPv4Network) -> bool:
        """Tell whether a cluster in this subnet would hide some of the range."""
        return self.network.overlaps(subnet) and not any(map(subnet.subnet_of, self.reserved))


@dataclass(frozen=True)
class Overlap:
    """An overlap on one machine, in French, and whether it keeps the cluster from starting."""

    machine: Machine
    message: str
    refused: bool


def overlaps(
    cluster: Cluster,
    facts: Mapping[Machine, survey.Facts],
    on_silent_engine: Callable[[Machine], None] = lambda _: None,
) -> list[Overlap]:
    """Return one overlap for each of these machines that has any.

    A cluster that already has data in this SUBNET must still start and be restored. It is refused
    only for another network of the engine, which would not let it create its own.
    ``on_silent_engine`` is called for each machine whose engine does not list its networks.
    """
    subnet = cluster.settings.subnet
    used = {}
    for machine, own_facts in facts.items():
        networks = _engine_networks(cluster.topology, machine)
        if networks is None:
            on_silent_engine(machine)
        used[machine] = [*_used(cluster.topology, machine, own_facts, networks or [])]
    hit = {machine: [one for one in own if one.overlaps(subnet)] for machine, own in used.items()}
    if not any(hit.values()):
        return []
    deployed = _is_deployed(cluster, facts)
    advice = _advice(free([*chain(*used.values())]), deployed=deployed)
    return [
        Overlap(
            machine,
            f"SUBNET = {subnet} recouvre {', '.join(one.description for one in own)} : {advice}",
            not deployed or any(one.by_engine for one in own),
        )
        for machine, own in hit.items()
        if own
    ]


def refusals(cluster: Cluster) -> Iterator[str]:
    """Yield, in French, the overlaps that keep the cluster from starting."""
    facts = engine.each(cluster.topology.reachable, survey.network_facts)
    return (
        f"{overlap.machine.name} : {overlap.message}."
        for overlap in overlaps(cluster, facts, _warn_of_silent_engine)
        if overlap.refused
    )


def _warn_of_silent_engine(machine: Machine) -> None:
    warn(
        f"{machine.name} : SUBNET n'a pas pu être comparé aux réseaux du moteur, qui n'en a pas "
        "donné la liste."
    )


def warnings(cluster: Cluster, silent: Container[str] = ()) -> Iterator[str]:
    """Yield, in French, the overlaps of a running cluster, except on the ``silent`` machines."""
    answering = [one for one in cluster.topology.machines if one.name not in silent]
    try:
        found = overlaps(cluster, engine.each(answering, survey.network_facts))
    except CitadelleError as error:
        yield f"SUBNET n'a pas été comparé aux routes des machines ({error})"
    else:
        yield from (f"{one.machine.name} : {one.message}" for one in found)


def free(used: list[Used]) -> IPv4Network | None:
    """Return the first /22 that overlaps none of these ranges, if there is one."""
    candidates = chain(*(IPv4Network(one).subnets(new_prefix=22) for one in RANGES))
    return next((one for one in candidates if not any(u.overlaps(one) for u in used)), None)


def routes(facts: survey.Facts) -> Iterator[Used]:
    """Yield the ranges that a machine routes, in any table, except to the engine's bridges."""
    lines = (line for line in facts.get("route", ()) if not BRIDGE.search(f"{line} "))
    rows = [(row[1], IPv4Network(row[2])) for line in lines if (row := ROUTE.match(line))]
    unused = [network for kind, network in rows if kind in UNUSED]
    for kind, network in dict.fromkeys(rows):
        if kind is None and network.prefixlen >= SHORTEST_PREFIX:
            reserved = tuple(one for one in unused if one.prefixlen > network.prefixlen)
            yield Used(network, f"sa route vers {network}", reserved)
        elif kind == "local" and network.prefixlen >= SHORTEST_PREFIX:
            yield Used(network, f"son adresse {network.network_address}")


def _used(
    topology: Topology, machine: Machine, facts: survey.Facts, networks: list[Used]
) -> Iterator[Used]:
    yield from networks
    for route in routes(facts):
        if not any(route.network.subnet_of(one.network) for one in networks):
            yield route
    # A server of the site that runs on this very machine is reached at a bridge's address.
    bridges = {str(topology.gateway_address(name)) for name in topology.subnets}
    for address, what in dict(_servers(topology)).items():
        if is_address(address) and address not in bridges:
            yield Used(IPv4Network(address), f"{address} ({what})")
    peers = {one.address: f"la machine {one.name}" for one in topology.machines if one != machine}
    peers |= dict.fromkeys(facts.get("resolver", ()), "son serveur DNS")
    # The replies to this workstation would go to a bridge, and SSH would be cut.
    peers |= dict.fromkeys(facts.get("client", ()), "d'où vient la connexion SSH")
    for address, what in peers.items():
        if is_address(address):
            yield Used(IPv4Network(address), f"{address} ({what})")


def _engine_networks(topology: Topology, machine: Machine) -> list[Used] | None:
    """Return the networks of other clusters and projects; None if the engine does not answer."""
    networks = None
    with ignoring(CitadelleError):
        networks = engine.networks.everything(machine)
    if networks is None:
        return None
    used = []
    for network in networks:
        if network.labels.get("cluster") == topology.settings.cluster_name:
            continue
        for text in network.subnets:
            if ":" not in text:
                description = f"le réseau Docker {network.name} ({text})"
                used.append(Used(IPv4Network(text), description, by_engine=True))
    return used


def _servers(topology: Topology) -> Iterator[tuple[str, str]]:
    """Yield the address or name of each server that the cluster calls, and where it is set."""
    s = topology.settings
    yield from ((getattr(s, f"{name}_address"), f"{name.upper()}_ADDRESS") for name in SERVERS)
    yield from ((address, "DNS_SERVERS") for address in s.dns_servers)
    yield from ((address, "serveur de postgres_fdw") for address, _ in s.catalog.foreign.values())


def _is_deployed(cluster: Cluster, machines: Iterable[Machine]) -> bool:
    """Tell whether the cluster has volumes, and SUBNET has not changed since the last `up`."""
    wanted = str(cluster.topology.subnets["pg"])
    if compose.read_env(cluster.home.compose_env).get("SUBNET_PG", wanted) != wanted:
        return False
    for machine in machines:
        with ignoring(CitadelleError):
            if owned(cluster, "volume", [machine]):
                return True
    return False


def _advice(proposal: IPv4Network | None, *, deployed: bool) -> str:
    if proposal is None:
        return "faites réserver une plage par votre équipe réseau (docs/serveurs.md)"
    outage = ", puis « invoke up », qui coupera le service" if deployed else ""
    return f"écrivez par exemple SUBNET={proposal} dans .env{outage} (docs/serveurs.md)"

"""The cluster's networks: closed as the design says, and tried from inside."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from ipaddress import IPv4Address
from pathlib import Path

from citadelle.audit.control import Finding
from citadelle.audit.controls import fleet
from citadelle.audit.controls.rights import Expected, expected
from citadelle.audit.reads import inside_command, judged, once
from citadelle.clients import engine, keeper, namespace
from citadelle.clients.confined import owned
from citadelle.clients.engine.networks import Network
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import kind_of
from citadelle.model.topology.networks import NETWORKS

PUBLISHED, OUTGOING = "front", "out"
# A machine next door answers, or refuses, within milliseconds.
ANSWER_SECONDS = 2
# What a machine outside may offer or refuse: names, HTTPS, HTTP.
OUTSIDE_PORTS = (53, 443, 80)
ROUTES, RESOLVERS = Path("/proc/net/route"), Path("/etc/resolv.conf")
# On this machine's own address, where nothing listens (tcpmux, RFC 1078).
REFUSED_PORT = 1
# What bash says of a connection that got no further than this machine (errno(3)).
NOWHERE = ("Network is unreachable", "No route to host", "Connection timed out")
TIMED_OUT = "code 124"  # timeout(1)
PROBE = (
    f'timeout {ANSWER_SECONDS} bash -c \'exec 3<>/dev/tcp/$0/$1\' "$1" "$2" 2>&1; echo "code $?"'
)

SSH_PORT = 22
# Of scripts/server/citadelle-reseau, as nft lists them.
BRIDGE_RULES = (
    'iifname "ctdi*" oifname != "ctdi*" drop',
    'iifname != "ctdi*" oifname "ctdi*" drop',
    'iifname "ctdc*" oifname != "ctdc*" ct state new drop',
)

Outside = tuple[str, int]


def network_faults(topology: Topology, network: str, found: Network) -> Iterator[str]:
    """Yield what would let a network of the cluster be entered or left."""
    if found.driver != "bridge":
        yield f"{network} : pilote {found.driver}"
    if found.ipv6:
        yield f"{network} : IPv6, que rien ne filtre ici"
    if found.attachable:
        yield f"{network} : ouvert à d'autres"
    subnets = [*found.subnets]
    if subnets != [str(topology.subnets[network])]:
        yield f"{network} : {', '.join(subnets)} au lieu de {topology.subnets[network]}"
    if network not in (PUBLISHED, OUTGOING) and not found.internal:
        yield f"{network} : réseau non interne"
    # On several machines it leads to the others: the pods' filters say what leaves.
    closed = network == PUBLISHED and not topology.several
    if closed and not found.closed:
        yield f"{network} : la traduction d'adresse donne une sortie"


def strangers(network: str, found: Network, known: Iterable[str]) -> Iterator[str]:
    """Yield what is attached to a network besides the cluster's own containers."""
    for attached in found.members:
        if attached not in known:
            yield f"{network} : {attached} y est attaché"


@once
def described(cluster: Cluster) -> list[tuple[str, Network]]:
    """Return what the engines know of the cluster's networks, each on every machine that has it."""
    found = map(engine.networks.get, owned(cluster, "network"))
    return [(item.name.removeprefix(f"{cluster.name}_"), item) for item in found]


def inspected(cluster: Cluster) -> dict[str, Network]:
    """Return the same, one machine standing for all; KeyError when a network is nowhere."""
    found = dict(described(cluster))
    return {network: found[network] for network in NETWORKS}


def outside() -> Outside | None:
    """Return a place beyond this machine that answers it, or refuses: its router, its resolver."""
    hosts = [host for host in dict.fromkeys((*_routers(), *_resolvers())) if not _own(host)]
    places = [(host, port) for host in hosts for port in OUTSIDE_PORTS]
    with ThreadPoolExecutor(len(places) or 1) as pool:
        answered = pool.map(lambda place: _answers(*place), places)
        return next((place for place, yes in zip(places, answered, strict=True) if yes), None)


def has_outside() -> bool:
    """Tell whether this machine itself has a route to elsewhere."""
    return bool(list(_routers()))


def _routers() -> Iterator[str]:
    rows = (line.split() for line in ROUTES.read_text().splitlines()[1:])
    return (str(IPv4Address(bytes.fromhex(r[2])[::-1])) for r in rows if r[1] == "0" * 8)


def _resolvers() -> Iterator[str]:
    rows = (line.split() for line in RESOLVERS.read_text().splitlines())
    found = (row[1] for row in rows if row[:1] == ["nameserver"] and len(row) > 1)
    return (host for host in found if not host.startswith("127."))


def _own(host: str) -> bool:
    """Tell whether an address is this machine's: its own resolver, a route without a router."""
    try:
        with socket.socket(type=socket.SOCK_DGRAM) as probe:
            probe.connect((host, REFUSED_PORT))  # sends nothing: the kernel only chooses a source
            return host in ("0.0.0.0", probe.getsockname()[0])  # noqa: S104  # nothing listens
    except OSError:
        return False


def _answers(host: str, port: int) -> bool:
    try:
        socket.create_connection((host, port), timeout=ANSWER_SECONDS).close()
    except ConnectionRefusedError:
        return True
    except OSError:
        return False
    return True


def reached(cluster: Cluster, names: Iterable[str], place: Outside) -> dict[str, str]:
    """Return what a TCP connection to a place gave, from inside each container."""

    def attempt(name: str) -> str:
        return engine.execute(cluster.topology.container(name), *_probe(place)).strip()

    names = tuple(names)
    with ThreadPoolExecutor(len(names)) as pool:
        return dict(zip(names, pool.map(attempt, names), strict=True))


def _probe(place: Outside) -> tuple[str, ...]:
    return ("bash", "-c", PROBE, "probe", place[0], str(place[1]))


def got_out(said: str) -> bool:
    """Tell whether the probe's words mean anything but silence or no route.

    A refusal is an answer: the packet went out and another one came back.
    """
    return not (said.endswith(TIMED_OUT) or any(words in said for words in NOWHERE))


def unproven(rows: Iterable[Expected], networks: dict[str, Network]) -> Iterator[str]:
    """Yield the containers that nothing but a trial would show to be closed in.

    Not for the network that is meant to lead out: `filter_faults` tries everybody who is on it.
    """
    for row in rows:
        for network in sorted(row.networks - {OUTGOING}):
            found = networks[network]
            if not found.internal and not found.closed:
                yield f"{row.name} : {network} a une sortie"


def unfiltered(cluster: Cluster) -> Iterator[str]:
    """Yield the Podman machines whose kernel lacks a rule that keeps the networks closed."""
    needed = {engine.where(one.name) for _, one in described(cluster) if one.needs_filter}
    for machine in sorted(needed, key=lambda one: one.name):
        image = keeper.image(cluster.name, machine) or ""
        rules = namespace.helper(image, "host").run("nft", "--terse", "list", "ruleset", "inet")
        if not all(rule in rules for rule in BRIDGE_RULES):
            yield f"{machine.name} : ponts de Podman sans filtre (« invoke machines.prepare »)"


def networks(cluster: Cluster) -> Finding:
    """Judge the networks by their flags and by who is on them."""
    found = inspected(cluster)
    known = {cluster.topology.container(row.name) for row in expected(cluster.topology)}
    known |= {
        cluster.topology.container(name)
        for name, i in fleet.inspected(cluster).items()
        if fleet.operators(i)
    }

    def faults() -> Iterator[str]:
        for network, item in described(cluster):
            yield from network_faults(cluster.topology, network, item)
            yield from strangers(network, item, known)
        yield from unfiltered(cluster)

    good = f"internes : {', '.join(n for n, item in found.items() if item.internal)} ; "
    good += f"{PUBLISHED} sans traduction d'adresse ; aucun attaché inconnu"
    names = " ".join(item.name for item in found.values())
    return judged(faults(), good, f"docker network inspect {names}")


def filter_faults(cluster: Cluster) -> Iterator[str]:
    """Yield who is on the network that leads out, and may talk to more than the collector.

    Tried on this machine's own address there: with a filter a container does not even get that far.
    """
    place = (str(cluster.topology.gateway_address(OUTGOING)), REFUSED_PORT)
    names = [row.name for row in expected(cluster.topology) if OUTGOING in row.networks]
    for name, said in reached(cluster, names, place).items():
        if got_out(said):
            yield f"{name} : {place[0]} répond ({said})"


def way_out(cluster: Cluster) -> Finding:
    """Judge by a trial where something outside answers this machine, else by the flags."""
    topology = cluster.topology
    rows = [row for row in expected(topology) if row.networks - {OUTGOING}]
    place = outside()
    if topology.several:
        # Another machine, whose SSH the operator uses. No filter holds the load balancers there
        # (docs/machines.md).
        place = topology.machines[-1].address, SSH_PORT
        rows = [row for row in rows if kind_of(row.name) != "haproxy"]
    if place is None:
        faults = [
            *unproven(rows, inspected(cluster)),
            *unfiltered(cluster),
            *filter_faults(cluster),
        ]
        why = "muette" if has_outside() else "inexistante (aucune route par défaut)"
        good = f"aucun essai : la sortie de la machine est {why} ; réseaux fermés selon le moteur"
        names = [item.name for item in inspected(cluster).values()]
        return judged(faults, good, f"docker network inspect {' '.join(names)}")
    where = f"{place[0]}:{place[1]}"
    said = reached(cluster, (row.name for row in rows), place)
    good = f"{where} répond à la machine, et à aucun des {len(said)} espaces réseau du cluster"
    faults = [f"{n} : {where} répond ({s})" for n, s in said.items() if got_out(s)]
    return judged(
        [*faults, *filter_faults(cluster)],
        good,
        inside_command(cluster, rows[0].name, *_probe(place)),
    )

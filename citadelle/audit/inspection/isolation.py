"""Check that the cluster's networks are isolated, by their settings and by test connections."""

from __future__ import annotations

import shlex
import socket
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from ipaddress import IPv4Address
from pathlib import Path

from citadelle.audit.control import Finding
from citadelle.audit.inspection import confinement
from citadelle.audit.inspection.privileges import Expected, expected_containers
from citadelle.audit.reads import (
    cached,
    conclude,
    inside_command,
    inside_or_empty,
    no_answer,
    nothing_read,
)
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, ssh
from citadelle.clients.engine.networks import Network
from citadelle.clients.oneoff import namespace, prune_guard
from citadelle.clients.oneoff.confined import owned
from citadelle.model.cluster import Cluster
from citadelle.model.topology import NETWORKS, Topology
from citadelle.model.topology.inventory import Machine, kind_of

PUBLISHED, OUTGOING = "front", "out"
# A nearby host accepts or refuses a connection within milliseconds.
ANSWER_SECONDS = 2
# An outside host is likely to accept or refuse these ports: DNS, HTTPS and HTTP.
OUTSIDE_PORTS = (53, 443, 80)
ROUTES = Path("/proc/net/route")
RESOLVERS = Path("/etc/resolv.conf")
# Nothing listens on this port of the host's own address (tcpmux, RFC 1078).
REFUSED_PORT = 1
# bash prints one of these errors when a connection did not leave the host (errno(3)).
NOWHERE = ("Network is unreachable", "No route to host", "Connection timed out")
TIMED_OUT = "code 124"  # timeout(1)
# With any other exit code, the probe did not start or was killed.
COMPLETED = ("code 0", "code 1", TIMED_OUT)
PROBE = (
    f'timeout {ANSWER_SECONDS} bash -c \'exec 3<>/dev/tcp/$0/$1\' "$1" "$2" 2>&1; echo "code $?"'
)

SSH_PORT = 22
# These are the rules of scripts/server/citadelle-reseau, as nft lists them.
BRIDGE_RULES = (
    'iifname "ctdi*" oifname != "ctdi*" drop',
    'iifname != "ctdi*" oifname "ctdi*" drop',
    'iifname "ctdc*" oifname != "ctdc*" ct state new drop',
)
# docker/log/keep sets this policy in the containers that have only the outgoing network.
CLOSED_OUTPUT = "hook output priority filter; policy drop;"

Target = tuple[str, int]


def network_faults(topology: Topology, network: str, found: Network) -> Iterator[str]:
    """Yield each setting of a network that would let traffic in or out."""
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
    # With several machines, this network links them, and the pods' filters restrict what leaves.
    closed = network == PUBLISHED and not topology.several
    if closed and not found.closed:
        yield f"{network} : la traduction d'adresse donne une sortie"


def unknown_members(network: str, found: Network, known: Iterable[str]) -> Iterator[str]:
    """Yield each container that is attached to a network without belonging to the cluster."""
    for attached in found.members:
        if attached not in known:
            yield f"{network} : {attached} y est attaché"


@cached
def described(cluster: Cluster) -> list[tuple[str, Network]]:
    """Return the cluster's networks by short name, once for each machine that has them."""
    found = map(engine.networks.get, owned(cluster, "network"))
    return [(item.name.removeprefix(f"{cluster.name}_"), item) for item in found]


def inspected(cluster: Cluster) -> dict[str, Network]:
    """Return each network as one of the machines has it; raise CitadelleError if none does."""
    found = dict(described(cluster))
    if absent := [network for network in NETWORKS if network not in found]:
        raise nothing_read(cluster.name, f"réseaux {', '.join(absent)}")
    return {network: found[network] for network in NETWORKS}


def outside_target() -> Target | None:
    """Return an address and port of the host's router or DNS resolver that accepts or refuses."""
    hosts = [host for host in dict.fromkeys((*_routers(), *_resolvers())) if not _is_local(host)]
    targets = [(host, port) for host in hosts for port in OUTSIDE_PORTS]
    with ThreadPoolExecutor(len(targets) or 1) as pool:
        answered = pool.map(lambda target: _answers(*target), targets)
        return next((target for target, yes in zip(targets, answered, strict=True) if yes), None)


def server_target(topology: Topology, machine: Machine) -> Target:
    """Return an SSH port that answers a server: the last server's, or else its own.

    Raises:
        CitadelleError: when neither answers, because a container's silence would prove nothing.
    """
    for host in dict.fromkeys((topology.machines[-1].address, machine.address)):
        command = shlex.join(("env", "LC_ALL=C", *_probe((host, SSH_PORT))))
        output = ssh.run(machine, command).strip()
        if output.endswith(COMPLETED) and got_out(output):
            return host, SSH_PORT
    raise CitadelleError(
        f"{machine.name} ne joint pas son propre port {SSH_PORT} ({output}) : sans adresse qui lui "
        "réponde, les sorties de ses conteneurs n'ont pas pu être essayées."
    )


def has_default_route() -> bool:
    """Return whether this host has a default route."""
    return bool(list(_routers()))


def _routers() -> Iterator[str]:
    rows = (line.split() for line in ROUTES.read_text().splitlines()[1:])
    return (str(IPv4Address(bytes.fromhex(r[2])[::-1])) for r in rows if r[1] == "0" * 8)


def _resolvers() -> Iterator[str]:
    rows = (line.split() for line in RESOLVERS.read_text().splitlines())
    found = (row[1] for row in rows if row[:1] == ["nameserver"] and len(row) > 1)
    return (host for host in found if not host.startswith("127."))


def _is_local(host: str) -> bool:
    """Return whether an address is this host's own (a local resolver, a route with no gateway)."""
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


def probe_from(cluster: Cluster, names: Iterable[str], target: Target) -> dict[str, str]:
    """Try a TCP connection from inside each container, and return the probe's output."""

    def attempt(name: str) -> str:
        output = engine.execute(cluster.topology.container(name), *_probe(target)).strip()
        if not output.endswith(COMPLETED):
            raise no_answer(name, f"essai de connexion inachevé : {output}")
        return output

    names = tuple(names)
    with ThreadPoolExecutor(len(names)) as pool:
        return dict(zip(names, pool.map(attempt, names), strict=True))


def _probe(target: Target) -> tuple[str, ...]:
    return ("bash", "-c", PROBE, "probe", target[0], str(target[1]))


def got_out(output: str) -> bool:
    """Return whether the probe's output shows anything other than a timeout or a missing route.

    A refused connection counts: a packet went out and another came back.
    """
    return not (output.endswith(TIMED_OUT) or any(words in output for words in NOWHERE))


def unproven(rows: Iterable[Expected], networks: dict[str, Network]) -> Iterator[str]:
    """Yield the containers on a network whose settings do not prove that it is isolated.

    The outgoing network is skipped: `filter_faults` tests every container that is on it.
    """
    for row in rows:
        for network in sorted(row.networks - {OUTGOING}):
            found = networks[network]
            if not found.internal and not found.closed:
                yield f"{row.name} : {network} a une sortie"


def unfiltered(cluster: Cluster) -> Iterator[str]:
    """Yield the Podman machines that lack an nftables rule that isolates the bridges."""
    needed = {engine.where(one.name) for _, one in described(cluster) if one.needs_filter}
    for machine in sorted(needed, key=lambda one: one.name):
        image = prune_guard.pod_image(cluster.name, machine) or ""
        rules = namespace.helper(image, "host").run("nft", "--terse", "list", "ruleset", "inet")
        if not all(rule in rules for rule in BRIDGE_RULES):
            yield f"{machine.name} : ponts de Podman sans filtre (« invoke machines.prepare »)"


def check_networks(cluster: Cluster) -> Finding:
    """Check the networks' settings and the containers that are attached to them."""
    found = inspected(cluster)
    known = {cluster.topology.container(row.name) for row in expected_containers(cluster.topology)}
    known |= {
        cluster.topology.container(name)
        for name, i in confinement.inspected(cluster).items()
        if confinement.is_operator_container(i)
    }

    def faults() -> Iterator[str]:
        for network, item in described(cluster):
            yield from network_faults(cluster.topology, network, item)
            yield from unknown_members(network, item, known)
        yield from unfiltered(cluster)

    good = f"internes : {', '.join(n for n, item in found.items() if item.internal)} ; "
    if not cluster.topology.several:
        good += f"{PUBLISHED} sans traduction d'adresse ; "
    good += "aucun attaché inconnu"
    names = " ".join(item.name for item in found.values())
    return conclude(faults(), good, f"docker network inspect {names}")


def filter_faults(cluster: Cluster) -> Iterator[str]:
    """Yield the containers of the outgoing network that can reach more than their own server.

    The test connects to the host's own address on that network, which the filter must block. The
    host's firewall may block it too, so the filter is also read where no other test is made.
    """
    target = (str(cluster.topology.gateway_address(OUTGOING)), REFUSED_PORT)
    rows = [row for row in expected_containers(cluster.topology) if OUTGOING in row.networks]
    for name, output in probe_from(cluster, (row.name for row in rows), target).items():
        if got_out(output):
            yield f"{name} : {target[0]} répond ({output})"
    for name in (row.name for row in rows if row.networks == {OUTGOING}):
        if CLOSED_OUTPUT not in inside_or_empty(cluster, name, "nft", "list", "ruleset"):
            yield f"{name} : aucun filtre ne ferme ses sorties"


def check_egress(cluster: Cluster) -> Finding:
    """Check egress with test connections if an outside host answers, or else by the settings."""
    topology = cluster.topology
    rows = [row for row in expected_containers(topology) if row.networks - {OUTGOING}]
    if topology.several:
        # The load balancers have no filter on several machines (docs/production.md).
        names = [row.name for row in rows if kind_of(row.name) != "haproxy"]
        machines = dict.fromkeys(topology.container(name).machine for name in names)
        targets = {machine: server_target(topology, machine) for machine in machines}
        return _egress_by_trial(cluster, names, targets)
    (machine,) = topology.machines
    if machine.ssh:
        # What answers the operator's machine may be out of the server's reach.
        return _egress_by_settings(cluster, rows, "le cluster n'est pas sur ce poste")
    if target := outside_target():
        return _egress_by_trial(cluster, [row.name for row in rows], {machine: target})
    why = "muette" if has_default_route() else "inexistante (aucune route par défaut)"
    return _egress_by_settings(cluster, rows, f"la sortie de la machine est {why}")


def _egress_by_trial(cluster: Cluster, names: list[str], targets: dict[Machine, Target]) -> Finding:
    """Try, from each container, the target that answers its machine."""
    by_target: dict[Target, list[str]] = {}
    for name in names:
        by_target.setdefault(targets[cluster.topology.container(name).machine], []).append(name)
    faults, good = [], []
    for target, own in by_target.items():
        where = f"{target[0]}:{target[1]}"
        for name, output in probe_from(cluster, own, target).items():
            if got_out(output):
                faults.append(f"{name} : {where} répond ({output})")
        good.append(
            f"{where} répond à la machine, et à aucun des {len(own)} espaces réseau essayés"
        )
    command = inside_command(cluster, names[0], *_probe(next(iter(by_target))))
    return conclude([*faults, *filter_faults(cluster)], "\n".join(good), command)


def _egress_by_settings(cluster: Cluster, rows: list[Expected], why: str) -> Finding:
    faults = [*unproven(rows, inspected(cluster)), *unfiltered(cluster), *filter_faults(cluster)]
    good = f"aucun essai : {why} ; réseaux fermés selon le moteur"
    names = [item.name for item in inspected(cluster).values()]
    return conclude(faults, good, f"docker network inspect {' '.join(names)}")

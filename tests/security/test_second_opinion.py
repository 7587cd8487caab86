"""Cross-check the open ports and TLS versions with nmap, from each network.

nmap shares no code with the project. What it finds open and what it negotiates are compared with
the tables of listeners and networks.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from xml.etree import ElementTree

import pytest

from citadelle.base.waiting import wait_until
from citadelle.deploy import compose
from citadelle.model.cluster import Cluster
from citadelle.model.network.listeners import Listener, Protocol
from citadelle.model.topology import ATTACHED, FIRST_HOST, NETWORKS, Topology
from citadelle.model.topology.inventory import Machine, kind_of
from citadelle.model.topology.roles import TOOLS
from tests.confined import Confined
from tests.probes.tls import at_once
from tests.security._matrix import LISTENERS

SCAN_SECONDS = 120
ANSWER_SECONDS = 60
# These are nmap's names for the three AEAD suites of RFC 8446 that every component offers.
SUITES = {
    "TLS_AKE_WITH_AES_128_GCM_SHA256",
    "TLS_AKE_WITH_AES_256_GCM_SHA384",
    "TLS_AKE_WITH_CHACHA20_POLY1305_SHA256",
}
# Only listeners that start with TLS are scanned, as nmap sends an SSLRequest only on port 5432.
TLS_LISTENERS = [listener for listener in LISTENERS if listener.protocol is Protocol.TLS]

# A scan returns nmap's XML element for each node.
Scan = Callable[..., dict[str, ElementTree.Element]]


@pytest.fixture(scope="module")
def scan(cluster: Cluster) -> Scan:
    """A function that runs nmap in a container on one network of each node's machine."""
    topology = cluster.topology

    def run_on(machine: Machine, network: str, nodes: Sequence[str], options: Sequence[str]):
        nmap = ("nmap", "-Pn", "-n", "-sT", "--unprivileged", "-oX", "-", *options)
        local = (node for node in nodes if topology.machine(node) == machine)
        places = {str(topology.address(node, network)): node for node in local}
        scanner = Confined(tools[machine], f"{cluster.name}_{network}")
        said = scanner.run(*nmap, *places, seconds=SCAN_SECONDS)
        hosts = ElementTree.fromstring(said).iter("host")  # noqa: S314  # nmap's own output
        return {places[host.find("address").attrib["addr"]]: host for host in hosts}

    def run(network: str, nodes: Sequence[str], *options: str) -> dict[str, ElementTree.Element]:
        found = {}
        for machine in dict.fromkeys(map(topology.machine, nodes)):
            found |= run_on(machine, network, nodes, options)
        return found

    used = dict.fromkeys(map(topology.machine, topology.nodes))
    tools = {machine: compose.tools_image(cluster, machine) for machine in used}
    return run


def _number(topology: Topology, listener: Listener) -> int:
    return int(getattr(topology.settings, listener.port.lower()))


def test_open_ports_are_exactly_the_listed_ones(topology: Topology, scan: Scan) -> None:
    """All 65,535 TCP ports are scanned on one node of each kind, on each network.

    The control TL-07 checks the listeners of every node.
    """
    firsts = [node for kind in FIRST_HOST if kind != TOOLS for node in topology.of(kind)[:1]]
    nodes = {
        network: [node for node in firsts if network in ATTACHED[kind_of(node)]]
        for network in NETWORKS
    }

    def opened(network: str) -> dict[str, set[int]]:
        found = scan(network, nodes[network], "-p-", "-T5")
        return {node: _open_ports(host) for node, host in found.items()}

    assert at_once(opened, NETWORKS) == {
        network: {node: _listeners(topology, node, network) for node in there}
        for network, there in nodes.items()
    }


def _open_ports(host: ElementTree.Element) -> set[int]:
    states = ((port, port.find("state")) for port in host.iter("port"))
    return {
        int(port.attrib["portid"])
        for port, state in states
        if state is not None and state.get("state") == "open"
    }


def _listeners(topology: Topology, node: str, network: str) -> set[int]:
    found = (
        listener
        for listener in LISTENERS
        if listener.kind == kind_of(node) and listener.network == network
    )
    return {_number(topology, listener) for listener in found}


@pytest.mark.parametrize("listener", TLS_LISTENERS, ids=lambda listener: listener.name)
def test_listener_negotiates_tls_1_3_only(
    topology: Topology, scan: Scan, listener: Listener
) -> None:
    """With its own TLS code, nmap must find no older version and only the three AEAD suites."""
    found = _negotiated(topology, scan, listener)
    versions = {node: _versions(host) for node, host in found.items()}
    suites = {node: _suites(host) for node, host in found.items()}

    assert versions == {node: {"TLSv1.3"} for node in topology.of(listener.kind)}
    assert [node for node, names in suites.items() if not names or names - SUITES] == []


def _negotiated(
    topology: Topology, scan: Scan, listener: Listener
) -> dict[str, ElementTree.Element]:
    """Scan a listener on each of its nodes, and retry those that gave no answer.

    A pod allows an unknown address few connections. nmap opens one at a time, but may still be
    refused while the listener is closing the previous ones.
    """
    # The "+" makes the script run on any port.
    options = (
        "--max-parallelism=1",
        "--script=+ssl-enum-ciphers",
        f"-p{_number(topology, listener)}",
    )
    found = scan(listener.network, topology.of(listener.kind), *options)

    def silent() -> str | None:
        if left := [node for node, host in found.items() if not _versions(host)]:
            found.update(scan(listener.network, left, *options))
        return ", ".join(node for node in left if not _versions(found[node])) or None

    wait_until(silent, "Réponse à nmap", ANSWER_SECONDS)
    return found


def _versions(host: ElementTree.Element) -> set[str | None]:
    return {table.get("key") for script in host.iter("script") for table in script.findall("table")}


def _suites(host: ElementTree.Element) -> set[str | None]:
    return {e.text for e in host.iter("elem") if e.get("key") == "name"}

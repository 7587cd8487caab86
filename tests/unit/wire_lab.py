"""Build complete captures of a small, correct cluster, to which a test adds faulty traffic."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from citadelle.lab.wire.analysis import OBSERVED_FLOWS, Result, analyse
from citadelle.lab.wire.canaries import PROXY_V2
from citadelle.lab.wire.stream_checks import Fault, StreamVerdict
from citadelle.model.network.flows import Flow
from citadelle.model.topology import NETWORKS
from tests.unit import factory, pcaps
from tests.unit.pcaps import EPHEMERAL, Talk

TOPOLOGY = factory.topology()
CANARY = b"valeur-secrete-du-canari"
CANARIES = {"le canari": CANARY}
WITNESS_PORT = 9999
# A flow goes from node 1 of its source to node 2 of its target, so that no node talks to itself.
# These sources run on the machine instead.
FIRST = {"client": "machine", "tools": "machine"}
# These targets have only one node.
SECOND = {"backup": "backup1", "watch": "watch1"}


def talk(network: str, source: str, target: str, port: str | int, client_port: int = 0) -> Talk:
    """Return a connection between two nodes, to a port or the port of a variable."""
    number = port if isinstance(port, int) else getattr(TOPOLOGY.settings, port.lower())
    client, server = (pcaps.address(TOPOLOGY, node, network) for node in (source, target))
    return Talk(client, server, number, client_port or EPHEMERAL)


def exercise(flow: Flow, client_port: int = EPHEMERAL + 1) -> list[bytes]:
    """Return the frames of one correct stream of a flow."""
    source = FIRST.get(flow.source, f"{flow.source}1")
    t = talk(
        flow.network, source, SECOND.get(flow.target, f"{flow.target}2"), flow.port, client_port
    )
    return (t.postgres() if flow.postgres else t.tls()).close().frames


def witness(network: str) -> list[bytes]:
    """Return the deliberate clear-text exchange on a network."""
    server = pcaps.neighbour(TOPOLOGY, network, 100)
    t = Talk(pcaps.address(TOPOLOGY, "machine", network), server, WITNESS_PORT)
    return t.open().up(PROXY_V2 + CANARY).down(PROXY_V2 + CANARY).close().frames


def correct(flows: Sequence[Flow] = OBSERVED_FLOWS) -> dict[str, list[bytes]]:
    """Return, per network, a stream of each flow and the witness."""
    return {
        network: [f for flow in flows if flow.network == network for f in exercise(flow)]
        + witness(network)
        for network in NETWORKS
    }


def judged(
    directory: Path,
    more: Mapping[str, list[bytes]] | None = None,
    frames: Mapping[str, list[bytes]] | None = None,
    expected: Sequence[Flow] = OBSERVED_FLOWS,
) -> Result:
    """Analyse ``frames``, by default a correct cluster's, with the frames of ``more`` added."""
    base = correct() if frames is None else frames
    paths = {
        network: pcaps.write(
            directory / f"{network}.pcap", base[network] + list((more or {}).get(network, []))
        )
        for network in base
    }
    return analyse(TOPOLOGY, paths, CANARIES, WITNESS_PORT, expected)


def last(result: Result, network: str) -> StreamVerdict:
    """Return the judgement on the last stream of a network."""
    return [v for v in result.streams if v.place.network == network][-1]


def faults(directory: Path, network: str, t: Talk) -> frozenset[Fault]:
    """Return what is wrong with one stream that is added to a correct cluster's."""
    return last(judged(directory, {network: t.frames}), network).faults

"""Analyse the captures of all of a cluster's networks, and summarise them by allowed flow."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from functools import cache
from ipaddress import ip_address
from pathlib import Path
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.lab.wire import packets
from citadelle.lab.wire.canaries import Canaries
from citadelle.lab.wire.non_tcp import NonTcpCounter, NonTcpTraffic
from citadelle.lab.wire.packets import Segment
from citadelle.lab.wire.stream_checks import (
    DirectionInspector,
    Fault,
    Kind,
    StreamLocation,
    StreamVerdict,
    inspectors,
    judge,
)
from citadelle.lab.wire.streams import SocketPair, Streams
from citadelle.model.network import flows
from citadelle.model.network.flows import FLOWS, Flow
from citadelle.model.topology import NETWORKS, Topology

# The analysis must find all of these faults in the witness, the deliberate clear-text exchange.
WITNESS_FAULTS = frozenset({Fault.NOT_LISTED, Fault.CLEAR, Fault.CANARY, Fault.PROXY})

# The captured cluster has no second backup repository, server to import from, LDAP or heartbeat.
UNUSED_PORTS = (
    "BACKUP_COPY_PORT",
    "BACKUP_S3_PORT",
    "IMPORT_PORT",
    "LDAP_PORT",
    "ALERT_HEARTBEAT_PORT",
)
OBSERVED_FLOWS = tuple(flow for flow in FLOWS if flow.port not in UNUSED_PORTS)


@dataclass(frozen=True)
class Result:
    """The result of the analysis; the witness streams are in ``witnesses``, not in ``streams``.

    ``expected`` lists the flows that the scenario had to exercise, and ``canaries`` the labels of
    the values that were searched for.
    """

    cluster: str
    rows: tuple[FlowSummary, ...]
    streams: tuple[StreamVerdict, ...]
    witnesses: tuple[StreamVerdict, ...]
    neighbours: tuple[NonTcpTraffic, ...]
    expected: tuple[Flow, ...]
    canaries: tuple[str, ...]

    @property
    def witnessed(self) -> dict[str, int]:
        """How many witnesses were found on each network."""
        seen = Counter(found.place.network for found in self.witnesses)
        return {network: seen[network] for network in NETWORKS}

    @property
    def sessions(self) -> Counter[str]:
        """The number of TLS streams by version, which is empty for those already open."""
        return Counter(v.version for v in self.streams if v.kind is Kind.TLS)

    @property
    def idle(self) -> tuple[Flow, ...]:
        """The flows in which no stream carried application data both ways over TLS."""
        used = {v.place.flow for v in self.streams if v.talked}
        return tuple(flow for flow in OBSERVED_FLOWS if flow not in used)

    @property
    def problems(self) -> tuple[str, ...]:
        """Every problem, as one French sentence each; empty when the proof holds."""
        found = [
            f"{network} : le détecteur n'a pas vu son témoin"
            for network, count in self.witnessed.items()
            if not count
        ]
        found += [
            f"{flow.network} : {flow.source} → {flow.target} ({flow.port}) non exercé"
            for flow in self.idle
            if flow in self.expected
        ]
        streams = Counter(
            f"{v.place.network} : {v.place.source.name} → {v.place.target.name}:{v.place.port} : "
            f"{problem.text}"
            for v in self.streams
            for problem in v.problems
        )
        found += [f"{text} ({count} flux)" for text, count in streams.items()]
        found += [
            f"{n.network} : {n.protocol} : {n.problem} ({n.packets} paquets)"
            for n in self.neighbours
            if n.problem
        ]
        return tuple(found)

    def as_json(self) -> dict[str, Any]:
        """Return the result as JSON data with stable keys, without any canary's value."""
        return {
            "cluster": self.cluster,
            "proven": not self.problems,
            "problems": list(self.problems),
            "canaries": list(self.canaries),
            "witnesses": self.witnessed,
            "flows": [row.as_json() | {"expected": row.flow in self.expected} for row in self.rows],
            "streams": [stream_json(found) for found in self.streams],
            "witness_streams": [stream_json(found) for found in self.witnesses],
            "neighbours": [asdict(neighbour) for neighbour in self.neighbours],
        }


def analyse(
    topology: Topology,
    captures: Mapping[str, Path],
    canaries: Mapping[str, bytes],
    witness_port: int,
    expected: Collection[Flow] = OBSERVED_FLOWS,
) -> Result:
    """Check every packet of the captures, which are given by network.

    ``canaries`` are searched for everywhere and reported only by label. ``witness_port`` is the
    port of the deliberate clear-text exchange. ``expected`` lists the flows that must have been
    exercised.

    Raises:
        CitadelleError: a capture is unreadable or truncated, a network is unknown, a canary is too
            short, or the witness port is in the flow table.
    """
    if witness_port in flows.ports(topology):
        raise CitadelleError(
            f"Le port {witness_port} du témoin est un port du cluster : prenez-en un autre."
        )
    if unknown := set(captures) - set(NETWORKS):
        raise CitadelleError(f"Réseau inconnu : {', '.join(sorted(unknown))}.")
    searched = Canaries(canaries)
    streams: list[StreamVerdict] = []
    neighbours: list[NonTcpTraffic] = []
    for network in (name for name in NETWORKS if name in captures):
        found, others = _analyse_network(topology, network, captures[network], searched)
        streams += found
        neighbours += others
    witnesses = [v for v in streams if _is_witness(v, witness_port)]
    witnessed = {(v.place.network, v.place.target_address) for v in witnesses}
    judged = tuple(
        v
        for v in streams
        if not (_is_witness(v, witness_port) or _is_early_attempt(v, witness_port, witnessed))
    )
    return Result(
        topology.settings.cluster_name,
        summarise_flows(topology, judged),
        judged,
        tuple(witnesses),
        tuple(neighbours),
        tuple(flow for flow in OBSERVED_FLOWS if flow in expected),
        tuple(canaries),
    )


def _is_witness(judgement: StreamVerdict, port: int) -> bool:
    return judgement.place.port == port and judgement.faults >= WITNESS_FAULTS


def _is_early_attempt(
    judgement: StreamVerdict, port: int, witnessed: Collection[tuple[str, str]]
) -> bool:
    """Tell whether this is an empty attempt to connect to a witness that was not yet listening."""
    place = judgement.place
    silent = not judgement.bytes_up + judgement.bytes_down
    return silent and place.port == port and (place.network, place.target_address) in witnessed


def _analyse_network(
    topology: Topology, network: str, capture: Path, canaries: Canaries
) -> tuple[list[StreamVerdict], list[NonTcpTraffic]]:
    """Check one network's capture; return its stream verdicts and its non-TCP totals."""

    @cache
    def place(ends: SocketPair) -> StreamLocation:
        return locate(topology, network, ends)

    def consumers(ends: SocketPair, late: bool) -> tuple[DirectionInspector, DirectionInspector]:
        flow = place(ends).flow
        return inspectors(canaries, flow is not None and flow.postgres, late)

    streams = Streams(consumers, flows.ports(topology))
    others = NonTcpCounter(topology, network, canaries)
    for packet in packets.read(capture):
        if isinstance(packet, Segment):
            streams.feed(packet)
        else:
            others.feed(packet)
    found = [judge(stream, place(stream.ends), canaries) for stream in streams.finish()]
    return found, others.rows()


def locate(topology: Topology, network: str, ends: SocketPair) -> StreamLocation:
    """Identify the two endpoints of a stream, and the row of the flow table that allows it."""
    source = ip_address(ends.client)
    target = ip_address(ends.server)
    client = flows.party(topology, network, source)
    server = flows.party(topology, network, target)
    return StreamLocation(
        network,
        client,
        str(source),
        ends.client_port,
        server,
        str(target),
        ends.server_port,
        flows.match(topology, network, client.kind, server.kind, ends.server_port),
        leaves=target not in topology.subnets[network],
    )


@dataclass(frozen=True)
class FlowSummary:
    """The totals of one flow: streams by kind, bytes, and negotiated versions and suites.

    ``number`` is the TCP port. ``late`` counts the streams opened before the capture, whose version
    is unknown, ``talking`` those with application data both ways, ``faulty`` those with a problem.
    """

    flow: Flow
    number: int
    kinds: dict[str, int]
    size: int
    versions: dict[str, int]
    suites: dict[str, int]
    late: int
    talking: int
    faulty: int

    @property
    def streams(self) -> int:
        """The number of streams of all kinds."""
        return sum(self.kinds.values())

    @property
    def exercised(self) -> bool:
        """Tell whether at least one stream carried application data both ways over TLS."""
        return self.talking > 0

    def as_json(self) -> dict[str, Any]:
        """Return the summary as JSON data with stable keys."""
        return asdict(self) | {"streams": self.streams, "exercised": self.exercised}


def summarise_flows(
    topology: Topology, streams: Iterable[StreamVerdict]
) -> tuple[FlowSummary, ...]:
    """Return one summary per observed flow, in the order of the flow table."""
    streams = list(streams)
    return tuple(
        _row(flow, flow.number(topology), [v for v in streams if v.place.flow == flow])
        for flow in OBSERVED_FLOWS
    )


def _row(flow: Flow, number: int, streams: list[StreamVerdict]) -> FlowSummary:
    return FlowSummary(
        flow,
        number,
        _counts(v.kind for v in streams),
        sum(v.bytes_up + v.bytes_down for v in streams),
        _counts(v.version for v in streams),
        _counts(v.suite for v in streams),
        sum(v.opened_before for v in streams),
        sum(v.talked for v in streams),
        sum(bool(v.problems) for v in streams),
    )


def _counts(values: Iterable[str]) -> dict[str, int]:
    """Count the non-empty values, in alphabetical order."""
    return dict(sorted(Counter(str(value) for value in values if value).items()))


def stream_json(judgement: StreamVerdict) -> dict[str, Any]:
    """Return one stream as JSON data with stable keys."""
    place = judgement.place
    found = asdict(judgement)
    del found["place"]
    return {
        "network": place.network,
        "source": place.source.name,
        "source_kind": place.source.kind,
        "source_address": place.source_address,
        "source_port": place.source_port,
        "target": place.target.name,
        "target_kind": place.target.kind,
        "target_address": place.target_address,
        "port": place.port,
        "flow": place.flow.port if place.flow else None,
        **found,
        "start": datetime.fromtimestamp(judgement.start, UTC).isoformat(timespec="milliseconds"),
    }

"""Summarise the captured streams by row of the flow table."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from typing import Any

from citadelle.lab.wire.judgement import StreamVerdict
from citadelle.model.network.flows import FLOWS, Flow
from citadelle.model.topology import Topology

# The captured cluster has no second backup repository, no server to import from and no LDAP.
UNUSED_PORTS = ("BACKUP_COPY_PORT", "BACKUP_S3_PORT", "IMPORT_PORT", "LDAP_PORT")
OBSERVED_FLOWS = tuple(flow for flow in FLOWS if flow.port not in UNUSED_PORTS)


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

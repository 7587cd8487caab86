"""The report of the packet capture: a console table, an HTML page with a diagram, and JSON."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import groupby
from pathlib import Path

from rich.table import Table

from citadelle.base.numbers import count, quantity, size
from citadelle.base.pages import Head
from citadelle.lab.report import writer
from citadelle.lab.wire.analysis import FlowSummary, Result
from citadelle.lab.wire.stream_checks import Kind, StreamVerdict
from citadelle.model.topology import NETWORKS

STEM = "wire"
# TLS alerts are expected, as the scenario tries wrong passwords. These kinds are listed too.
NOTEWORTHY = (Kind.UNFINISHED, Kind.REFUSED, Kind.UNANSWERED)

# The diagram has one panel per network, roles as boxes and ports as arrows. Lengths are in pixels.
WIDTH = 760
BOX_WIDTH = 190
# The height of a box per arrow, and the minimum height for its title and node names.
SLOT = 34
BOX_MIN_HEIGHT = 46
SPACE = 14
# More names than this do not fit in a box.
NAMES_SHOWN = 3
UNKNOWN = "inconnu"


def table(result: Result) -> Table:
    """Return one row per flow of the flow table, and one for the streams that match no flow."""
    numbers = ("Port", "Flux", "Octets")
    rows = []
    for row in result.rows:
        ends = f"{row.flow.source} → {row.flow.target}"
        cells = (str(row.number), str(row.streams), size(row.size), encryption(row))
        rows.append((ends, row.flow.network, *cells, _verdict(result, row)))
    if strangers := [v for v in result.streams if v.place.flow is None]:
        total = sum(v.bytes_up + v.bytes_down for v in strangers)
        cells = ("", str(len(strangers)), size(total), "")
        rows.append(("hors de la table", "", *cells, "[red]✘ interdit[/]"))
    columns = ("De → vers", "Réseau", *numbers, "TLS", "Verdict")
    return writer.table("Ce qui circule", columns, numbers, rows)


def _verdict(result: Result, row: FlowSummary) -> str:
    if row.faulty:
        return f"[red]✘ {row.faulty} en faute[/]"
    if row.exercised:
        return "[green]✔[/]"
    return "[red]✘ non exercé[/]" if row.flow in result.expected else "non exercé"


def encryption(row: FlowSummary) -> str:
    """Return what a flow's streams negotiated, on one line."""
    suites = [re.sub("^TLS_|_SHA[0-9]+$", "", name) for name in row.suites]
    parts = [", ".join(v.removeprefix("TLS ") for v in row.versions), ", ".join(suites)]
    parts += [f"({row.late} déjà ouverts)"] if row.late else []
    return " ".join(part for part in parts if part)


@dataclass(frozen=True)
class Pair:
    """The traffic from one node to one port of another."""

    network: str
    source: str
    target: str
    port: int
    streams: int
    size: int
    faulty: int


def pairs(streams: Sequence[StreamVerdict]) -> list[Pair]:
    """Group the streams by network, source, target and port."""

    def key(v: StreamVerdict) -> tuple[str, str, str, int]:
        return v.place.network, v.place.source.name, v.place.target.name, v.place.port

    groups = ((k, list(group)) for k, group in groupby(sorted(streams, key=key), key))
    return [
        Pair(
            *k,
            len(group),
            sum(v.bytes_up + v.bytes_down for v in group),
            sum(bool(v.problems) for v in group),
        )
        for k, group in groups
    ]


def verdict(result: Result) -> str:
    """Return in a sentence what the captures prove."""
    if result.problems:
        return f"La preuve n'est pas faite : {quantity(len(result.problems), 'constat')}."
    streams = f"{count(len(result.streams))} flux TCP, tous dans la table des flux"
    return f"{streams} ; aucun octet hors de TLS, aucun canari lisible."


def clock(seconds: float) -> str:
    """Return the time of day (UTC) of a moment given in seconds since 1970."""
    return datetime.fromtimestamp(seconds, UTC).strftime("%H:%M:%S")


def write(
    result: Result,
    steps: Sequence[tuple[str, float]],
    directory: Path,
    versions: Mapping[str, str] | None = None,
) -> None:
    """Write the page and the JSON.

    ``steps`` are the scenario's, with their durations in seconds; ``versions`` what ran, by name.
    """
    date = writer.now()
    versions = dict(versions or {})
    content = {
        "date": date.isoformat(timespec="seconds"),
        "versions": versions,
        "steps": [{"title": title, "seconds": round(seconds, 1)} for title, seconds in steps],
        **result.as_json(),
    }
    values = {
        "result": result,
        "faulty": [stream for stream in result.streams if stream.problems],
        "noteworthy": [
            stream for stream in result.streams if stream.alerts or stream.kind in NOTEWORTHY
        ],
        "pairs": pairs(result.streams),
        "panels": panels(result.streams),
        "width": WIDTH,
        "box_width": BOX_WIDTH,
        "steps": steps,
        "versions": versions,
        "size": size,
        "encryption": encryption,
        "clock": clock,
    }
    title = "ce qui circule sur les réseaux"
    head = Head(title, date, not result.problems, verdict(result), result.cluster)
    writer.write(directory, STEM, "wire", head, content, **values)


@dataclass(frozen=True)
class Box:
    """A role on one side of a panel, with the names of its nodes that had traffic."""

    x: int
    y: int
    height: int
    title: str
    nodes: str


@dataclass(frozen=True)
class Arrow:
    """All streams from one role to a port of another; red when one of them is faulty."""

    x1: int
    y1: int
    x2: int
    y2: int
    label: str
    faulty: bool


@dataclass(frozen=True)
class Panel:
    """One network's drawing."""

    network: str
    height: int
    boxes: tuple[Box, ...]
    arrows: tuple[Arrow, ...]


@dataclass(frozen=True)
class _Edge:
    source: str
    target: str
    port: int
    streams: int
    faulty: int


def panels(streams: Iterable[StreamVerdict]) -> tuple[Panel, ...]:
    """Return one panel per network that saw a stream."""
    found = list(streams)
    per_network = ((n, [v for v in found if v.place.network == n]) for n in NETWORKS)
    return tuple(_panel(network, seen) for network, seen in per_network if seen)


def _panel(network: str, streams: Sequence[StreamVerdict]) -> Panel:
    edges = _edges(streams)
    sources = _names(streams, lambda v: (_role(v.place.source.kind), v.place.source.name))
    targets = _names(streams, lambda v: (_role(v.place.target.kind), v.place.target.name))
    left, starts = _column(0, edges, lambda e: e.source, sources)
    right, stops = _column(WIDTH - BOX_WIDTH, edges, lambda e: e.target, targets)
    arrows = tuple(
        Arrow(BOX_WIDTH, starts[e], WIDTH - BOX_WIDTH, stops[e], _label(e), bool(e.faulty))
        for e in edges
    )
    return Panel(network, max(b.y + b.height for b in left + right), left + right, arrows)


def _edges(streams: Sequence[StreamVerdict]) -> list[_Edge]:
    """Group the streams by source role, target role and port, in sorted order."""

    def key(v: StreamVerdict) -> tuple[str, str, int]:
        return _role(v.place.source.kind), _role(v.place.target.kind), v.place.port

    groups = ((k, list(group)) for k, group in groupby(sorted(streams, key=key), key))
    return [_Edge(*k, len(group), sum(bool(v.problems) for v in group)) for k, group in groups]


def _role(kind: str) -> str:
    return kind or UNKNOWN


def _names(
    streams: Iterable[StreamVerdict], end: Callable[[StreamVerdict], tuple[str, str]]
) -> dict[str, str]:
    """Return a one-line list of the observed nodes of each role."""
    seen = sorted(set(map(end, streams)))
    found = {}
    for role, pairs in groupby(seen, lambda pair: pair[0]):
        names = [name for _, name in pairs]
        more = f" + {len(names) - NAMES_SHOWN}" if len(names) > NAMES_SHOWN else ""
        found[role] = ", ".join(names[:NAMES_SHOWN]) + more
    return found


def _column(
    x: int, edges: Sequence[_Edge], role: Callable[[_Edge], str], nodes: dict[str, str]
) -> tuple[tuple[Box, ...], dict[_Edge, int]]:
    """Stack the boxes of one side; return them and the y coordinate of each arrow's end."""
    boxes: list[Box] = []
    touches: dict[_Edge, int] = {}
    y = 0
    for name in sorted(set(map(role, edges))):
        mine = [edge for edge in edges if role(edge) == name]
        height = max(BOX_MIN_HEIGHT, SLOT * len(mine))
        boxes.append(Box(x, y, height, name, nodes[name]))
        share = height // len(mine)
        touches |= {edge: y + share * i + share // 2 for i, edge in enumerate(mine)}
        y += height + SPACE
    return tuple(boxes), touches


def _label(edge: _Edge) -> str:
    faulty = f", dont {edge.faulty} en faute" if edge.faulty else ""
    return f"{edge.port} : {edge.streams} flux{faulty}"

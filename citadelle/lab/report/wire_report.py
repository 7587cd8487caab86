"""The report of the packet capture: a console table, an HTML page and JSON."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import groupby
from pathlib import Path

from rich.table import Table

from citadelle.base.numbers import count, quantity, size
from citadelle.base.pages import Head
from citadelle.lab.report import writer
from citadelle.lab.wire import diagram
from citadelle.lab.wire.analysis import FlowSummary, Result
from citadelle.lab.wire.stream_checks import Kind, StreamVerdict

STEM = "wire"
# TLS alerts are expected, as the scenario tries wrong passwords. These kinds are listed too.
NOTEWORTHY = (Kind.UNFINISHED, Kind.REFUSED, Kind.UNANSWERED)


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
    date, versions = writer.now(), dict(versions or {})
    content = {
        "date": date.isoformat(timespec="seconds"),
        "versions": versions,
        "steps": [{"title": title, "seconds": round(seconds, 1)} for title, seconds in steps],
        **result.as_json(),
    }
    values = {
        "result": result,
        "faulty": [v for v in result.streams if v.problems],
        "noteworthy": [v for v in result.streams if v.alerts or v.kind in NOTEWORTHY],
        "pairs": pairs(result.streams),
        "panels": diagram.panels(result.streams),
        "width": diagram.WIDTH,
        "box_width": diagram.BOX_WIDTH,
        "steps": steps,
        "versions": versions,
        "size": size,
        "encryption": encryption,
        "clock": clock,
    }
    title = "ce qui circule sur les réseaux"
    head = Head(title, date, not result.problems, verdict(result), result.cluster)
    writer.write(directory, STEM, "wire", head, content, **values)

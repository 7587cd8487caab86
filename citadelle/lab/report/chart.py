"""Compute the geometry of the charts that the HTML templates draw as SVG, in pixels."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

from citadelle.base.numbers import amount, count, duration
from citadelle.lab.load.result import Result, Second

WIDTH, LEFT, RIGHT, HEIGHT = 920, 64, 40, 170
# A timeline has at most this many columns, because more cannot be told apart.
COLUMNS = 800
# The margins of a bar chart (names on the left, figures on the right), and the height of a row.
BARS_LEFT, BARS_RIGHT, BAR_PITCH = 220, 80, 26
# The steps that an axis may use, in seconds, and about how many of them it shows.
TIMELINE_AXIS = (1, 2, 5, 10, 30, 60, 120, 300, 600, 1800, 3600, 7200, 21600, 86400), 9
BARS_AXIS = (0.5, 1, 2, 5, 10, 20, 30, 60, 120), 8


@dataclass(frozen=True)
class Tick:
    """A tick of an axis: its position and its label."""

    at: float
    label: str


@dataclass(frozen=True)
class Line:
    """One series: its CSS class, its name, and the SVG points of each unbroken stretch."""

    css: str
    name: str
    stretches: tuple[str, ...]


@dataclass(frozen=True)
class Panel:
    """One pair of axes; x in pixels from the left edge, y from the top of the panel."""

    title: str
    lines: tuple[Line, ...]
    ticks: tuple[Tick, ...]


@dataclass(frozen=True)
class Timeline:
    """The panels, and what they share: the time axis, the marks and the longest gap (x, width)."""

    panels: tuple[Panel, ...]
    time: tuple[Tick, ...]
    marks: tuple[Tick, ...]
    gap: tuple[float, float] | None


@dataclass(frozen=True)
class Column:
    """Several seconds drawn as one, with their mean rates and their worst latencies (ms)."""

    at: float
    answered: float
    errors: float
    p50: float | None
    p99: float | None
    maximum: float | None


@dataclass(frozen=True)
class Bar:
    """The write gap of one fault, and the position of its target; ``css`` says if it is met."""

    name: str
    y: int
    width: float
    label: str
    target: float | None
    css: str


def bars(rows: Sequence[tuple[str, float | None, float | None]]) -> tuple[list[Bar], list[Tick]]:
    """Return the bars and the axis for (name, gap, target) rows; a gap of None draws no bar."""
    span = max([1.0, *(value for _, *values in rows for value in values if value)])
    x = _scale(span, 0, WIDTH - BARS_LEFT - BARS_RIGHT)
    found = []
    for row, (name, gap, target) in enumerate(rows):
        missed = gap is None or (target is not None and gap > target)
        css = "ko" if missed else "ok" if target is not None else "free"
        target_x = None if target is None else x(target)
        found.append(Bar(name, row * BAR_PITCH, x(gap or 0), amount(gap), target_x, css))
    return found, [Tick(x(at), _label(at)) for at in _axis(span, *BARS_AXIS)]


def timeline(result: Result) -> Timeline:
    """Return the throughput, the errors and the latency of a load over time."""
    columns = list(_columns(result.seconds))
    # A rate over a second that the end of the run cut short would look like an outage.
    whole = [second for second in result.seconds if second.at + 1 <= result.duration_seconds]
    span = max([1.0, result.duration_seconds, *(mark.at for mark in result.marks)])
    x = _scale(span, LEFT, WIDTH - LEFT - RIGHT)
    answered = [(x(c.at), c.answered) for c in _columns(whole)]
    errors = [(x(c.at), c.errors) for c in columns]
    gap = result.longest_gap
    return Timeline(
        panels=(
            _rate("Requêtes réussies par seconde", "ok", "réussies", answered),
            _rate("Erreurs vues par l'application, par seconde", "ko", "erreurs", errors),
            _latency(columns, x),
        ),
        time=tuple(Tick(x(at), duration(at)) for at in _axis(span, *TIMELINE_AXIS)),
        marks=tuple(Tick(x(mark.at), str(n)) for n, mark in enumerate(result.marks, 1)),
        gap=(x(gap.at), x(gap.at + gap.seconds) - x(gap.at)) if gap else None,
    )


def _scale(span: float, left: int, width: int) -> Callable[[float], float]:
    return lambda at: round(left + width * min(at, span) / span, 1)


def _axis(span: float, steps: Sequence[float], ticks: int) -> list[float]:
    step = next((s for s in steps if span / s <= ticks), steps[-1])
    return [n * step for n in range(int(span / step) + 1)]


def _label(value: float) -> str:
    return f"{value:g}".replace(".", ",")


def _columns(seconds: Sequence[Second]) -> Iterator[Column]:
    size = max(1, math.ceil(len(seconds) / COLUMNS))
    for first in range(0, len(seconds), size):
        group = seconds[first : first + size]
        yield Column(
            at=first + len(group) / 2,
            answered=sum(s.answered for s in group) / len(group),
            errors=sum(s.errors for s in group) / len(group),
            p50=_worst(s.p50_ms for s in group),
            p99=_worst(s.p99_ms for s in group),
            maximum=_worst(s.max_ms for s in group),
        )


def _worst(values: Iterable[float | None]) -> float | None:
    return max((value for value in values if value is not None), default=None)


def _rate(title: str, css: str, name: str, points: list[tuple[float, float]]) -> Panel:
    top = max([1.0, *(value for _, value in points)])

    def y(value: float) -> float:
        return round(HEIGHT * (1 - min(value, top) / top), 1)

    ticks = tuple(Tick(y(value), count(value)) for value in sorted({0, round(top / 2), round(top)}))
    return Panel(title, (_line(css, name, [(x, y(value)) for x, value in points]),), ticks)


def _latency(columns: list[Column], x: Callable[[float], float]) -> Panel:
    """Draw latencies on a logarithmic scale, since a stall is a thousand times the usual one."""
    seen = [v for c in columns for v in (c.p50, c.p99, c.maximum) if v]
    low = math.floor(math.log10(min(seen, default=1.0)))
    high = max(low + 1, math.ceil(math.log10(max(seen, default=10.0))))

    def y(value: float | None) -> float | None:
        if value is None:
            return None
        exponent = math.log10(max(value, 10.0**low))
        return round(HEIGHT * (high - exponent) / (high - low), 1)

    lines = (
        _line("p50", "p50", [(x(c.at), y(c.p50)) for c in columns]),
        _line("p99", "p99", [(x(c.at), y(c.p99)) for c in columns]),
        _line("max", "maximum", [(x(c.at), y(c.maximum)) for c in columns]),
    )
    decades = [10.0**exponent for exponent in range(low, high + 1)]
    ticks = tuple(Tick(y(value) or 0.0, _label(value)) for value in decades)
    return Panel("Latence (ms, échelle logarithmique)", lines, ticks)


def _line(css: str, name: str, points: list[tuple[float, float | None]]) -> Line:
    """Join the points, and break the line where a value is missing."""
    stretches: list[list[str]] = [[]]
    for x, y in points:
        if y is None:
            stretches.append([])
        else:
            stretches[-1].append(f"{x},{y}")
    return Line(css, name, tuple(" ".join(s) for s in stretches if s))

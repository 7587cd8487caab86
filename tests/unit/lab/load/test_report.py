"""The stress report is exact, needs no network, and escapes the text that it shows."""

from __future__ import annotations

import json
import re
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from xml.etree import ElementTree

import pytest

from citadelle.base import release
from citadelle.lab.load.ledger import Verdict, Writer
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.recorder import Snapshot
from citadelle.lab.load.result import ErrorClass, Gap, Mark, Result, Second
from citadelle.lab.report import chart, stress_report
from tests.unit import factory
from tests.unit.stress_lab import result

TOPOLOGY = factory.topology()
HOSTILE = "<script>alert('é')</script>"
ERROR = ErrorClass("requête", "57", 4, "terminating connection", 3.0)
WRITER = Writer(int(TOPOLOGY.address("pg2", "pg")), 7, 100, 1795341600.0, 1795341610.0)


def seconds(count: int = 10, silent: tuple[int, ...] = ()) -> tuple[Second, ...]:
    """Return a time line with seconds in which nothing was answered."""
    return tuple(
        Second(at, 0, 4, None, None, None) if at in silent else Second(at, 100, 0, 2.0, 20.0, 50.0)
        for at in range(count)
    )


def result_with_fault(**changes: Any) -> Result:  # noqa: ANN401  # passed on
    """Return the result of a run during which a fault occurred."""
    values: dict[str, Any] = {
        "seconds": seconds(silent=(4, 5)),
        "marks": (Mark(4.0, "postgres tué"), Mark(6.0, "reparti")),
        "errors": (ERROR,),
        "refusals": (ERROR,),
        "verdict": Verdict(kept=100, doubt_present=1, doubt_absent=3, writers=(WRITER,)),
    }
    return result(**values | changes)


def page(found: Result) -> str:
    """Return the HTML page."""
    with TemporaryDirectory() as folder:
        return stress_report.write(found, TOPOLOGY, Path(folder)).read_text(encoding="utf-8")


def svg(found: Result) -> ElementTree.Element:
    """Return the chart, which must be well-formed."""
    match = re.search(r"<svg.*?</svg>", page(found), re.DOTALL)
    assert match
    return ElementTree.fromstring(match[0])  # noqa: S314  # our own page


@pytest.mark.parametrize(
    "changes",
    [
        {"marks": (Mark(1.0, HOSTILE),)},
        {"errors": (ErrorClass("requête", "57", 1, HOSTILE, 0.0),)},
        {"errors": (ErrorClass("requête", HOSTILE, 1, "", 0.0),)},
        {"refusals": (ErrorClass("connexion", "57", 1, HOSTILE, 0.0),)},
        {"verdict": Verdict(problem=HOSTILE)},
    ],
    ids=["mark", "message", "class", "refusal", "verdict"],
)
def test_text_is_escaped(changes: dict[str, Any]) -> None:
    """An error message comes from a server, and the browser must not run it."""
    text = page(result_with_fault(**changes))

    assert "<script" not in text
    assert "&lt;script&gt;" in text


def test_page_needs_no_network() -> None:
    assert re.findall(r"https?://|<script|<link|<img|@import", page(result_with_fault())) == []


@pytest.mark.parametrize("changes", [{}, {"seconds": (), "marks": (), "longest_gap": None}])
def test_chart_is_well_formed(changes: dict[str, Any]) -> None:
    """The chart has its three panels even when there is no data."""
    assert len([g for g in svg(result_with_fault(**changes)) if g.tag == "g"]) == 4


def test_marks_are_vertical_lines() -> None:
    """Each mark has one line in each panel, at its position on the time axis."""
    lines = [e for e in svg(result_with_fault()).iter("line") if e.get("class") == "mark"]
    places = sorted({float(e.get("x1", 0)) for e in lines})
    width = chart.WIDTH - chart.LEFT - chart.RIGHT

    assert all(e.get("x1") == e.get("x2") for e in lines)
    assert len(lines) == 6
    assert places == pytest.approx([chart.LEFT + width * 0.4, chart.LEFT + width * 0.6])


def test_outage_breaks_the_latency_line() -> None:
    """A continuous line would suggest that requests were answered during the outage."""
    drawn = chart.timeline(result_with_fault())

    assert [len(line.stretches) for line in drawn.panels[2].lines] == [2, 2, 2]
    assert [len(line.stretches) for line in drawn.panels[0].lines] == [1]


def test_cut_second_is_not_drawn_as_an_outage() -> None:
    """The last partial second is left out, because its rate would look too low."""
    line = (
        chart.timeline(result_with_fault(seconds=seconds(11), duration_seconds=10.4))
        .panels[0]
        .lines[0]
    )

    assert len(line.stretches[0].split()) == 10


def test_long_run_is_drawn_in_bounded_detail() -> None:
    """A whole day fits in the chart, and a single slow second still shows."""
    day = list(seconds(86_400))
    day[50_000] = Second(50_000, 1, 0, 2.0, 20.0, 9000.0)
    drawn = chart.timeline(result_with_fault(seconds=tuple(day), duration_seconds=86_400.0))
    _, _, maximum = drawn.panels[2].lines
    points = maximum.stretches[0].split()
    heights = [float(point.split(",")[1]) for point in points]

    assert len(points) <= chart.COLUMNS
    assert heights.count(min(heights)) == 1


def test_json_is_strict(tmp_path: Path) -> None:
    """The JSON reads back unchanged, and includes the thresholds and the verdict."""
    found = result_with_fault(plan=LoadPlan(fail_on={"gap": 1.0}))
    stress_report.write(found, TOPOLOGY, tmp_path)
    read = json.loads((tmp_path / "stress.json").read_text(encoding="utf-8"))

    assert read == json.loads(json.dumps(found.as_json())) | release.as_json()
    assert read["plan"]["fail_on"] == {"gap": 1.0}
    assert (read["verdict"]["kept"], read["longest_gap_seconds"]) == (100, 2.5)
    assert len(read["problems"]) == 1


def test_writer_has_its_name() -> None:
    """The reader sees pg2, not an address."""
    assert "<td>pg2<td" in page(result_with_fault())


def test_problem_is_on_the_page() -> None:
    """A failed run does not look like a good one."""
    text = page(result_with_fault(verdict=Verdict(lost=2, lost_examples=((0, 5), (1, 7)))))

    assert "✘ écritures perdues : 2" in text
    assert "0, 5 ; 1, 7" in text
    assert "✔ Aucune écriture" not in text


def test_table_is_printed(capsys: pytest.CaptureFixture[str]) -> None:
    """An operator without a browser gets the figures, the errors and the problems."""
    stress_report.show(result_with_fault(plan=LoadPlan(fail_on={"errors": 0})))
    shown = capsys.readouterr().out

    assert "2,5 s (à 4,0 s)" in shown
    assert "requête, 57 × 4 : terminating connection" in shown
    assert "✘ errors : 4" in shown


def test_markup_in_a_message_is_not_run(capsys: pytest.CaptureFixture[str]) -> None:
    """Rich would take brackets for a style, and fail on an unknown one."""
    stress_report.show(
        result_with_fault(errors=(ErrorClass("requête", "57", 1, "[/red][bold]", 0.0),))
    )

    assert "[/red][bold]" in capsys.readouterr().out


def test_progress_line_shows_rate_latency_gap_and_errors() -> None:
    seen = Snapshot(75.2, 9000, seconds()[0], (ERROR,), 2.5)

    assert stress_report.progress_line(seen).plain == (
        "1 min 15 s  100 req/s  p50/p99 2,0/20,0 ms  coupure max 2,5 s  requête 57 × 4"
    )


def test_live_line_before_anything() -> None:
    assert (
        stress_report.progress_line(Snapshot(0.2, 0, None, (), None)).plain == "0 s  aucune erreur"
    )


def test_gap_is_shaded() -> None:
    width = chart.WIDTH - chart.LEFT - chart.RIGHT

    assert chart.timeline(result_with_fault(longest_gap=Gap(4.0, 2.0))).gap == pytest.approx(
        (chart.LEFT + width * 0.4, width * 0.2), abs=0.2
    )

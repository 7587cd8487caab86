"""Test the fault report's verdicts and medians, and that its page needs no network."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from citadelle.lab.faults import command, outcome, probes
from citadelle.lab.faults.outcome import ProbeStats
from citadelle.lab.report import chaos_report, chart
from citadelle.lab.report.chaos_report import headlines, summarise
from citadelle.model.topology import Topology
from tests.unit import chaos_lab, factory
from tests.unit.chaos_lab import QUIET
from tests.unit.factory import CLUSTER

TARGET = chaos_lab.fault(max_gap_seconds=4, max_pooled_errors=2)
WATCHED = chaos_lab.fault(watched=True)
# A load that wrote nothing would trivially lose nothing and meet every target.
NOTHING = replace(QUIET, writes=0, gap=None)


def gaps(*seconds: float) -> list[Any]:
    """Return runs of the fault with a target, with these gaps."""
    return [
        chaos_lab.outcome(fault=TARGET, pooled=replace(QUIET, gap=gap, errors={"08006": n}))
        for n, gap in enumerate(seconds)
    ]


def test_json_has_the_verdict_runs_and_median_gap(tmp_path: Path) -> None:
    chaos_report.write(CLUSTER.topology, gaps(1.0, 2.0), tmp_path)
    found = json.loads((tmp_path / "chaos.json").read_text())

    assert (found["survived"], len(found["runs"])) == (True, 2)
    assert found["faults"][0]["gap"] == 1.5


def test_page_is_offline(tmp_path: Path) -> None:
    """The page must still open from a disk years later, without a network."""
    page = chaos_report.write(CLUSTER.topology, gaps(1.0), tmp_path).read_text()

    assert re.findall(r"https?://|<script|<link|<img|@import|url\(", page) == []
    assert "<svg" in page


KEPT = ("✔ 0 écriture acquittée perdue ou fantôme.", "✔ 0 fois deux primaires à la fois.")
HEADLINES = {
    "tout vu": ({}, KEPT),
    "perdue": (
        {"direct": replace(QUIET, lost=2, phantom=1)},
        ("✘ 3 écritures acquittées perdues ou fantôme.", KEPT[1]),
    ),
    "deux primaires": (
        {"watch": ProbeStats(9, 9, 4, ("pg1 après pg2",))},
        (KEPT[0], "✘ 4 fois deux primaires à la fois."),
    ),
    "non comparé": (
        {"pooled": replace(QUIET, unknown="muet")},
        ("✘ Non vérifié : écritures acquittées non comparées 1 fois sur 4.", KEPT[1]),
    ),
    "rien écrit": (
        {"pooled": NOTHING, "direct": NOTHING},
        ("✘ Non vérifié : écritures acquittées non comparées 2 fois sur 4.", KEPT[1]),
    ),
    "perdue et non comparé": (
        {"pooled": replace(QUIET, unknown="muet"), "direct": replace(QUIET, lost=1)},
        (
            "✘ 1 écriture acquittée perdue ou fantôme "
            "(écritures acquittées non comparées 1 fois sur 4).",
            KEPT[1],
        ),
    ),
    "veilleur sans écriture": (
        {"watch": ProbeStats(9, 0, 0)},
        (KEPT[0], "✘ Non vérifié : veilleur aveugle dans 1 essais sur 2."),
    ),
    "ancien primaire pas atteint": (
        {"fault": WATCHED},
        (KEPT[0], "✘ Non vérifié : veilleur aveugle dans 1 essais sur 2."),
    ),
}


@pytest.mark.parametrize(("changes", "texts"), HEADLINES.values(), ids=HEADLINES)
def test_headlines_claim_only_what_every_run_verified(
    changes: dict[str, Any], texts: tuple[str, str], tmp_path: Path
) -> None:
    """What one run could not verify is not reported as correct, even if another run passed."""
    runs = [chaos_lab.outcome(), chaos_lab.outcome(**changes)]
    shown = headlines(summarise(runs))
    page = chaos_report.write(CLUSTER.topology, runs, tmp_path).read_text()

    assert tuple(headline.text for headline in shown) == texts
    for headline in shown:
        assert headline.kept == headline.text.startswith("✔")
        assert f'<p class="{"ok" if headline.kept else "ko"}">{headline.text}</p>' in page


def test_empty_campaign_has_no_passing_headline() -> None:
    """A campaign that ran no fault proves nothing."""
    assert [headline.kept for headline in headlines([])] == [False, False]


def test_cells_of_what_is_not_known(tmp_path: Path) -> None:
    """An unknown value is shown as « ? », in the page and in the terminal."""
    unknown = chaos_lab.outcome(pooled=replace(QUIET, unknown="muet"), watch=ProbeStats(9, 0, 0))
    page = chaos_report.write(CLUSTER.topology, [unknown], tmp_path).read_text()

    assert len(re.findall(r'<td class="n ko"[^>]*>\?', page)) == 3
    assert list(chaos_report.table(summarise([unknown])).columns[1].cells) == ["?"]


def test_page_escapes_what_it_shows(tmp_path: Path) -> None:
    """An error message may contain HTML."""
    shown = chaos_lab.outcome(incidents=("<script>alert(1)</script>",))
    page = chaos_report.write(CLUSTER.topology, [shown], tmp_path).read_text()

    assert "&lt;script&gt;" in page


def test_no_secret_in_the_reports(tmp_path: Path) -> None:
    """Reports are shared with other people."""
    chaos_report.write(CLUSTER.topology, gaps(1.0), tmp_path)
    written = "".join(path.read_text() for path in tmp_path.iterdir())

    assert not any(s.reveal() in written for s in CLUSTER.settings.secrets().values())


@pytest.mark.parametrize(
    ("changes", "css"),
    [
        ({}, "ok"),
        ({"pooled": replace(QUIET, gap=9.0)}, "ko"),
        ({"fault": chaos_lab.fault()}, "free"),
    ],
    ids=["tenue", "dépassée", "sans cible"],
)
def test_bar_colour_shows_whether_the_target_is_met(
    changes: dict[str, Any], css: str, tmp_path: Path
) -> None:
    """A colour says whether the target is met."""
    runs = [chaos_lab.outcome(**{"fault": TARGET, **changes})]
    page = chaos_report.write(CLUSTER.topology, runs, tmp_path).read_text()

    assert re.findall(r'<rect class="(\w+)"', page) == [css]


def test_bars_share_a_scale() -> None:
    """A bar that reaches its target's line ends on it, within the drawing."""
    bars, _ = chart.bars([("lente", 25.0, 25), ("essai", 2.5, 4)])

    assert bars[0].width == bars[0].target == chart.WIDTH - chart.BARS_LEFT - chart.BARS_RIGHT
    assert bars[1].width == pytest.approx(bars[0].width / 10, abs=0.1)


def test_report_survives_an_interrupted_campaign(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """What was seen before Ctrl-C is written all the same."""

    def campaign(*arguments: Any) -> None:  # noqa: ANN401
        arguments[2](chaos_lab.outcome())
        raise KeyboardInterrupt

    def write(_topology: Topology, seen: Sequence[outcome.Outcome]) -> Path:
        written.append(len(seen))
        return tmp_path / "x"

    written: list[int] = []
    monkeypatch.setattr(command, "campaign", campaign)
    monkeypatch.setattr(probes, "clear", lambda _cluster: None)
    monkeypatch.setattr(command, "SITE", tmp_path)
    monkeypatch.setattr(chaos_report, "write", write)
    with pytest.raises(KeyboardInterrupt):
        command.play(factory.CLUSTER, [TARGET], 1, None)

    assert written == [1]

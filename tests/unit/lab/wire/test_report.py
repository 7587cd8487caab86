"""Test that the capture report says what was seen, needs no network and is reproducible."""

from __future__ import annotations

import io
import json
import re
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from xml.etree import ElementTree

import pytest
from rich.console import Console

from citadelle.base.numbers import size
from citadelle.lab.report import wire_report, writer
from citadelle.lab.wire.analysis import OBSERVED_FLOWS, Result
from citadelle.model.topology import NETWORKS
from tests.unit.wire_lab import CANARY, exercise, judged, talk

STEPS = [("Bascule planifiée", 12.34)]
VERSIONS = {"PostgreSQL": "17.6"}
DATE = datetime(2026, 1, 2, 3, 4, tzinfo=UTC)
SCAN = talk("dcs", "etcd1", "pg1", 22).open().up(b"GET / HTTP/1.0\r\n<script>")


@pytest.fixture(scope="module")
def proven(tmp_path_factory: pytest.TempPathFactory) -> Result:
    """Return the verdict on a correct cluster."""
    return judged(tmp_path_factory.mktemp("juste"))


@pytest.fixture(scope="module")
def refuted(tmp_path_factory: pytest.TempPathFactory) -> Result:
    """Return the verdict on a cluster that sends clear text, including the canary."""
    words = talk("dcs", "etcd1", "pg1", 23).open().up(CANARY)
    frames = SCAN.frames + words.frames
    return judged(tmp_path_factory.mktemp("faux"), {"dcs": frames})


def html(result: Result) -> str:
    """Return the page."""
    with TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(writer, "now", lambda: DATE)
        wire_report.write(result, STEPS, Path(folder), VERSIONS)
        return Path(folder, "wire.html").read_text(encoding="utf-8")


def text(result: Result) -> str:
    """Return the table as an operator sees it."""
    console = Console(width=80, file=io.StringIO())
    with console.capture() as shown:
        console.print(wire_report.table(result))
    return shown.get()


def test_table_has_a_line_per_flow(proven: Result) -> None:
    shown = text(proven)

    assert shown.count("✔") == len(OBSERVED_FLOWS)
    assert "hors de la table" not in shown
    assert all(str(row.number) in shown for row in proven.rows)


def test_table_shows_what_is_in_no_flow(refuted: Result) -> None:
    """Traffic outside the flow table is the first thing to investigate."""
    assert re.search(r"hors de la table +2 .*interdit", text(refuted))


def test_table_shows_idle_flows(tmp_path: Path) -> None:
    """Every idle flow is listed, but only an expected one is marked as a failure."""
    frames: dict[str, list[bytes]] = {network: [] for network in NETWORKS}
    frames["dcs"] = exercise(OBSERVED_FLOWS[0])
    shown = text(judged(tmp_path, frames=frames, expected=OBSERVED_FLOWS[:2]))

    assert (shown.count("✔"), shown.count("✘ non exercé")) == (1, 1)
    assert shown.count("non exercé") == len(OBSERVED_FLOWS) - 1


def test_page_is_the_same_for_the_same_packets(proven: Result, tmp_path: Path) -> None:
    """An auditor may compare two runs."""
    assert html(proven) == html(judged(tmp_path))


def test_page_needs_no_network(proven: Result) -> None:
    """The page may be read on an offline machine."""
    assert not re.search(r"(src|href)=|url\((?!#)|@import|<script|https?://", html(proven))


def test_page_says_the_verdict(proven: Result, refuted: Result) -> None:
    assert "aucun octet hors de TLS" in html(proven)
    assert f"TLS 1.3 : {len(OBSERVED_FLOWS)}" in " ".join(html(proven).split())
    assert "La preuve n&#39;est pas faite" in html(refuted) or "n'est pas faite" in html(refuted)


def test_page_names_the_faulty_stream(refuted: Result) -> None:
    page = html(refuted)

    assert b"GET / HTTP/1.0\r\n".hex() in page
    assert "client : pas un enregistrement TLS" in page


def test_page_has_the_context(proven: Result) -> None:
    page = html(proven)

    for words in ("02/01/2026 à 03:04", "PostgreSQL 17.6", "Bascule planifiée", "12.3", "✔ vu"):
        assert words in page


def test_no_canary_is_shown(refuted: Result) -> None:
    """Reports are shared, so a canary must not appear even in hexadecimal."""
    shown = html(refuted) + json.dumps(refuted.as_json())

    assert CANARY.decode() not in shown
    assert CANARY[:16].hex() not in shown
    assert "le canari" in shown


def test_what_was_searched_is_told(proven: Result) -> None:
    """The labels let an auditor check that no secret was left out of the search."""
    assert proven.as_json()["canaries"] == ["le canari"]
    assert "Canaris cherchés (1) : le canari." in html(proven)
    assert CANARY.decode() not in html(proven) + json.dumps(proven.as_json())


def test_each_network_has_its_picture(proven: Result) -> None:
    """Each drawing is well-formed, with one arrow for each flow and none in red."""
    drawings = [
        ElementTree.fromstring(found)  # noqa: S314  # our own page
        for found in re.findall(r"<svg.*?</svg>", html(proven), re.DOTALL)
    ]

    assert [d.get("aria-label") for d in drawings] == [f"Réseau {n}" for n in NETWORKS]
    assert sum(len(d.findall("line")) for d in drawings) == len(OBSERVED_FLOWS)
    assert not [line for d in drawings for line in d.findall("line[@class='ko']")]


def test_faulty_conversation_is_red(refuted: Result) -> None:
    (panel,) = (p for p in wire_report.panels(refuted.streams) if p.network == "dcs")

    assert sorted(a.label for a in panel.arrows if a.faulty) == [
        "22 : 1 flux, dont 1 en faute",
        "23 : 1 flux, dont 1 en faute",
    ]


def test_boxes_do_not_overlap(refuted: Result) -> None:
    for panel in wire_report.panels(refuted.streams):
        for x in (0, wire_report.WIDTH - wire_report.BOX_WIDTH):
            column = sorted((b for b in panel.boxes if b.x == x), key=lambda b: b.y)
            ends = [b.y + b.height for b in column]
            assert all(end < b.y for end, b in zip(ends, column[1:], strict=False))
            assert ends[-1] <= panel.height


def test_files_are_written(refuted: Result, tmp_path: Path) -> None:
    wire_report.write(refuted, STEPS, tmp_path / "rapports", VERSIONS)
    found = json.loads((tmp_path / "rapports" / "wire.json").read_text(encoding="utf-8"))

    assert (tmp_path / "rapports" / "wire.html").is_file()
    assert found["steps"] == [{"title": "Bascule planifiée", "seconds": 12.3}]
    assert (found["proven"], found["versions"]) == (False, VERSIONS)


def test_json_has_stable_keys(refuted: Result) -> None:
    """Scripts read these keys from wire.json."""
    found = refuted.as_json()
    stream = found["streams"][-1]

    assert set(found) == {
        "cluster",
        "proven",
        "problems",
        "canaries",
        "witnesses",
        "flows",
        "streams",
        "witness_streams",
        "neighbours",
    }
    assert {"network", "source", "target", "port", "flow", "kind", "version"} <= set(stream)
    assert found["flows"][0]["streams"] == 1
    assert found["flows"][0]["flow"]["port"] == OBSERVED_FLOWS[0].port


@pytest.mark.parametrize(
    ("count", "shown"),
    [
        (0, "0 o"),
        (999, "999 o"),
        (1000, "1,0 ko"),
        (3_210_000, "3,2 Mo"),
        (999_999, "1,0 Mo"),
        (5 * 10**12, "5,0 To"),
    ],
)
def test_sizes_are_readable(count: int, shown: str) -> None:
    """Sizes use decimal units and a decimal comma."""
    assert size(count) == shown

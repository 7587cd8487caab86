"""Test the common layout of the reports, and the index that gives the verdict of each."""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime
from pathlib import Path

import pytest

from citadelle.base import pages, release
from citadelle.base.numbers import quantity
from citadelle.base.pages import Head

NOW = datetime(2026, 12, 17, 10, 41, tzinfo=UTC)


def write(folder: Path, stem: str, *, kept: bool | None, day: int = 17) -> None:
    """Write a report whose verdict must be escaped."""
    head = Head(f"essai <{stem}>", NOW.replace(day=day), kept, 'dit « "oui" & non »')
    pages.write(folder, stem, pages.render("base/page.html.j2", head), {"date": NOW})


def test_index_links_every_report_with_its_verdict(tmp_path: Path) -> None:
    """The latest report comes first, and unrelated HTML files are ignored."""
    write(tmp_path, "ancien", kept=False, day=1)
    write(tmp_path, "recent", kept=True)
    (tmp_path / "autre.html").write_text("<title>autre</title>")
    pages.index(tmp_path)
    shown = (tmp_path / pages.INDEX).read_text()

    assert re.findall(r'href="([^"]+)"', shown) == ["recent.html", "ancien.html"]
    assert re.findall(r'class="(ok|ko)">(.)', shown) == [("ok", "✔"), ("ko", "✘")]
    assert shown.count("dit « &#34;oui&#34; &amp; non »") == 2


def test_json_is_written_beside_the_page(tmp_path: Path) -> None:
    """A JSON file is written beside the page, with its dates as text."""
    write(tmp_path, "essai", kept=None)

    assert (
        json.loads((tmp_path / "essai.json").read_text()) == {"date": str(NOW)} | release.as_json()
    )


def test_forget_removes_the_page_and_its_json(tmp_path: Path) -> None:
    """The HTML and the JSON are both removed, and removing them twice is harmless."""
    write(tmp_path, "essai", kept=True)
    pages.forget(tmp_path, "essai")
    pages.forget(tmp_path, "essai")

    assert [path.name for path in tmp_path.iterdir()] == [pages.INDEX]


@pytest.mark.parametrize(
    ("number", "noun", "text"),
    [
        (0, "panne", "0 panne"),
        (1, "panne", "1 panne"),
        (2, "panne", "2 pannes"),
        (3, "flux", "3 flux"),
    ],
)
def test_quantity_follows_french_plural_rules(number: int, noun: str, text: str) -> None:
    """Zero is singular in French."""
    assert quantity(number, noun) == text

"""Render and write the self-contained, printable HTML reports, and their index.

Each page extends ``page.html.j2``, which lies beside this module, and fills its blocks.
"""

from __future__ import annotations

import html
import json
import re
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cache
from pathlib import Path

from jinja2 import Environment, FileSystemLoader, StrictUndefined

from citadelle.base import files, program, release
from citadelle.base.numbers import amount, count, decimal, duration, quantity
from citadelle.base.workspace import PACKAGE, SITE

REPORTS = SITE / "reports"
INDEX = "index.html"
# Each report describes itself in these meta tags, which the index reads.
META = re.compile(r'<meta name="citadelle-([a-z]+)" content="([^"]*)">')


@dataclass(frozen=True)
class Head:
    """A report's heading: ``verdict`` is a French sentence, ``kept`` is true for a success.

    ``kept`` is None for a measurement, which neither passes nor fails.
    """

    title: str
    date: datetime
    kept: bool | None
    verdict: str
    cluster: str = ""


@cache
def _environment() -> Environment:
    made = Environment(
        loader=FileSystemLoader(PACKAGE),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    filters = (amount, count, decimal, duration, quantity)
    made.filters |= {found.__name__: found for found in filters}
    made.globals["release"] = release.current()
    return made


def render(template: str, head: Head, **values: object) -> str:
    """Render a report; ``template`` is a path relative to ``citadelle/``."""
    return program.rewrite_commands(
        _environment().get_template(template).render(head=head, **values)
    )


def write(folder: Path, stem: str, page: str, content: object) -> Path:
    """Write a report as HTML and as JSON, update the index, and return the HTML file's path."""
    folder.mkdir(parents=True, exist_ok=True)
    if isinstance(content, dict):  # a list must stay a list: scripts read it
        content = content | release.as_json()
    text = json.dumps(content, ensure_ascii=False, indent=2, allow_nan=False, default=str)
    files.replace(folder / f"{stem}.json", f"{text}\n".encode())
    path = folder / f"{stem}.html"
    files.replace(path, page.encode())
    index(folder)
    return path


def keep(page: Path, stem: str) -> Path:
    """Copy a report under a dated name, which the next run does not replace; return the copy."""
    kept = page.with_stem(f"{stem}-{datetime.now(UTC):%Y%m%dT%H%M%SZ}")
    for suffix in (".html", ".json"):
        files.replace(kept.with_suffix(suffix), page.with_suffix(suffix).read_bytes())
    index(page.parent)
    return kept


def forget(folder: Path, stem: str) -> None:
    """Delete a report, so that an earlier run's result is not taken for the new run's."""
    for suffix in ("html", "json"):
        (folder / f"{stem}.{suffix}").unlink(missing_ok=True)


def index(folder: Path) -> None:
    """Write the page that links every report of a folder, the latest first."""
    found: list[dict[str, str]] = []
    for path in folder.glob("*.html"):
        meta = {name: html.unescape(text) for name, text in META.findall(path.read_text("utf-8"))}
        if meta:
            found.append({**meta, "file": path.name})
    found.sort(key=lambda row: row["date"], reverse=True)
    page = _environment().get_template("base/index.html.j2").render(reports=found)
    files.replace(folder / INDEX, page.encode())

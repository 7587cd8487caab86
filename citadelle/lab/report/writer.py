"""Output a lab report: tables and problems on the console, an HTML page and JSON on disk."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from pathlib import Path

from rich.table import Table

from citadelle.base import pages, progress
from citadelle.base.pages import Head
from citadelle.base.progress import console, plain

PROBLEM, WARNING = "[red]✘[/]", "[yellow]![/]"


def now() -> datetime:
    """Return the date of a report that is written now."""
    return datetime.now(UTC)


def table(
    title: str, columns: Sequence[str], numbers: tuple[str, ...], rows: Iterable[Sequence[str]]
) -> Table:
    """Return a console table; the columns named in ``numbers`` are aligned to the right."""
    grid = progress.table(title, *columns, numbers=numbers)
    for row in rows:
        grid.add_row(*row)
    return grid


def show_lines(texts: Iterable[str], sign: str = PROBLEM) -> None:
    """Print each text after a sign. The texts are escaped, because servers write some of them."""
    for text in texts:
        console.print(f"{sign} {plain(text)}")


def write(
    folder: Path, stem: str, template: str, head: Head, content: object, **values: object
) -> Path:
    """Write ``content`` as JSON and a template of lab/templates as HTML; return the page's path."""
    page = pages.render(f"lab/templates/{template}.html.j2", head, **values)
    return pages.write(folder, stem, page, content)

"""Print to the console, and show the progress of steps."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from rich import box
from rich.console import Console
from rich.markup import escape
from rich.table import Table
from rich.text import Text

from citadelle.base import program
from citadelle.base.call_log import logger
from citadelle.base.numbers import decimal


class _Console(Console):
    """A console that rewrites the commands in every text, table cells too, before wrapping it."""

    def render_str(self, text: str, **options: Any) -> Text:  # noqa: ANN401  # Rich's own
        return super().render_str(program.rewrite_commands(text), **options)


console = _Console(highlight=False)
# Without a terminal, at most one progress line is printed in this interval.
LOGGED_SECONDS = 15.0

# `str.isprintable` rejects these blanks; the second is the thousands separator (base/numbers.py).
BLANKS = "\t\u202f\xa0"


def printable(text: str) -> str:
    """Escape unprintable characters, such as ESC and line breaks, that could drive a terminal.

    The escapes are JSON's (RFC 8259, 7), so a JSON text keeps its meaning.
    """
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() or c in BLANKS else json.dumps(c)[1:-1] for c in text)


def plain(text: str) -> str:
    """Escape untrusted text for `console`: it then has no markup and no control sequences."""
    return escape("\n".join(map(printable, text.splitlines())))


def warn(*warnings: str) -> None:
    """Print warnings. Their lines are not wrapped, so that a command in them can be copied."""
    for text in warnings:
        console.print(f"[yellow]⚠[/] {plain(text)}", soft_wrap=True)


def table(title: str, *columns: str, numbers: tuple[str, ...] = ()) -> Table:
    """Return an empty table in the project's style, narrow enough for 80 columns."""
    grid = Table(
        title=title, title_justify="left", box=box.SIMPLE, padding=(0, 1, 0, 0), pad_edge=False
    )
    for column in columns:
        grid.add_column(
            column,
            justify="right" if column in numbers else "left",
            min_width=len(column),
            overflow="fold",
        )
    return grid


@dataclass
class Steps:
    """The steps of one command and how long each took, in seconds."""

    durations: list[tuple[str, float]] = field(default_factory=list)

    @contextmanager
    def step(self, title: str) -> Iterator[Callable[[str], None]]:
        """Show the title while the body runs, then its duration.

        The body gets a callback for progress text, which is shown after the title on a terminal,
        and printed every LOGGED_SECONDS otherwise.
        """
        start = time.monotonic()
        logger.info("étape : %s", title)
        try:
            if console.is_terminal:
                with console.status(f"{title}…") as status:
                    yield lambda text: status.update(f"{title}… {text}")
            else:
                console.print(f"  … {title}")
                yield _throttled_printer()
        except BaseException:
            console.print(f"  [red]✘[/] {title} ({decimal(time.monotonic() - start)} s)")
            raise
        self.durations.append((title, time.monotonic() - start))
        console.print(f"  [green]✔[/] {title} ({decimal(self.durations[-1][1])} s)")


def _throttled_printer() -> Callable[[str], None]:
    due = time.monotonic() + LOGGED_SECONDS

    def report(text: str) -> None:
        nonlocal due
        if text and time.monotonic() > due:
            due = time.monotonic() + LOGGED_SECONDS
            console.print(f"    {text}")

    return report

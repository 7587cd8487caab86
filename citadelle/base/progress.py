"""What the operator sees while something takes time: what is done, and for how long."""

from __future__ import annotations

import json
import re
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
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import decimal


class _Console(Console):
    """Every text goes through ``render_str``, a table's cells too, before it is wrapped."""

    def render_str(self, text: str, **options: Any) -> Text:  # noqa: ANN401  # Rich's own
        return super().render_str(program.named(text), **options)


console = _Console(highlight=False)
# How often a condition is looked at again, in seconds.
POLL_SECONDS = 0.5
# How long what is asked may fail to answer before the wait is given up: a container that is being
# replaced, a line that stutters.
HICCUP_SECONDS = 5.0
# How often, within its deadline, `wait_progressing` looks for progress: it slows what it waits for.
MARK_LOOKS = 6
# Between two lines of progress where there is no terminal.
LOGGED_SECONDS = 15.0

# Python takes them for what does not print; the second parts thousands (base/numbers.py).
BLANKS = "\t\u202f\xa0"


def printable(text: str) -> str:
    """Spell out what does not print, as ESC and line breaks: the text then drives no terminal.

    As JSON does (RFC 8259, 7), so that JSON stays the same JSON.
    """
    return "".join(c if c.isprintable() or c in BLANKS else json.dumps(c)[1:-1] for c in text)


def plain(text: str) -> str:
    """Return somebody else's text for `console`: no markup, and nothing that drives a terminal."""
    return escape("\n".join(map(printable, text.splitlines())))


def table(title: str, *columns: str, numbers: tuple[str, ...] = ()) -> Table:
    """Return an empty table in the house style, narrow enough for 80 columns."""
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

        What the body tells it, as how far it is, stands behind the title; in a log, now and then.
        """
        start = time.monotonic()
        try:
            if console.is_terminal:
                with console.status(f"{title}…") as status:
                    yield lambda text: status.update(f"{title}… {text}")
            else:
                console.print(f"  … {title}")
                yield _logger()
        except BaseException:
            console.print(f"  [red]✘[/] {title} ({decimal(time.monotonic() - start)} s)")
            raise
        self.durations.append((title, time.monotonic() - start))
        console.print(f"  [green]✔[/] {title} ({decimal(self.durations[-1][1])} s)")


def _logger() -> Callable[[str], None]:
    due = time.monotonic() + LOGGED_SECONDS

    def tell(text: str) -> None:
        nonlocal due
        if text and time.monotonic() > due:
            due = time.monotonic() + LOGGED_SECONDS
            console.print(f"    {text}")

    return tell


def wait_advancing(
    missing: Callable[[], str | None], what: str, seconds: float, advice: str
) -> None:
    """Wait as `wait_until` does, but give up only when no new state comes for ``seconds``."""
    seen: set[str | None] = set()

    def stalled() -> str | None:
        if (state := missing()) in seen:
            return state
        seen.add(state)
        return None

    while None not in seen:
        wait_until(stalled, what, seconds, advice)


def wait_progressing(
    missing: Callable[[], str | None],
    marks: Callable[[], set[str]],
    what: str,
    seconds: float,
    advice: str = "",
) -> None:
    """Wait as `wait_until` does, and as long again each time that ``marks`` has a new one.

    So does a new state; not one that differs by a number, which may be a duration.
    """
    seen: set[str] = set()
    due = time.monotonic() + seconds / MARK_LOOKS
    state: str | None = ""

    def stalled() -> str | None:
        nonlocal state, due
        if (state := missing()) is None:
            return None
        known = len(seen)
        seen.add(re.sub(r"\b\d+", "", state))
        if time.monotonic() > due:
            seen.update(marks())
            due = time.monotonic() + seconds / MARK_LOOKS
        return state if len(seen) == known else None

    while state is not None:
        wait_until(stalled, what, seconds, advice)


def wait_until(
    condition: Callable[[], str | None],
    what: str,
    seconds: float,
    advice: str = "",
    *,
    poll: float | None = None,
) -> None:
    """Wait until ``condition`` returns None; it returns what is still missing otherwise.

    It is asked every ``poll`` seconds: POLL_SECONDS, or less where clients are waiting.

    Raises:
        CitadelleError: after ``seconds``, with the last state seen; the condition's own once it
            has failed for HICCUP_SECONDS.
    """
    answered = time.monotonic()
    deadline = answered + seconds
    while True:
        try:
            if (missing := condition()) is None:
                return
            answered = time.monotonic()
        except CitadelleError as error:
            if time.monotonic() > answered + HICCUP_SECONDS:
                raise
            missing = str(error)
        if time.monotonic() > deadline:
            raise CitadelleError(
                f"{what} : toujours pas après {seconds:.0f} s (dernier état : {missing})."
                + (f"\n{advice}" if advice else "")
            )
        time.sleep(POLL_SECONDS if poll is None else poll)

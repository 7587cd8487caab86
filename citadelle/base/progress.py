"""Print to the console, show the progress of steps, and wait for conditions with a timeout."""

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
    """A console that rewrites the commands in every text, table cells too, before wrapping it."""

    def render_str(self, text: str, **options: Any) -> Text:  # noqa: ANN401  # Rich's own
        return super().render_str(program.rewrite_commands(text), **options)


console = _Console(highlight=False)
# A condition is polled at this interval, in seconds.
POLL_SECONDS = 0.5
# A condition may keep raising errors for this long before the wait fails: a container may be
# restarting, or the network may drop briefly.
ERROR_GRACE_SECONDS = 5.0
# `wait_progressing` calls ``marks`` only this many times per timeout, as it slows the work down.
PROGRESS_CHECKS = 6
# Without a terminal, at most one progress line is printed in this interval.
LOGGED_SECONDS = 15.0

# `str.isprintable` rejects these blanks; the second is the thousands separator (base/numbers.py).
BLANKS = "\t\u202f\xa0"


def printable(text: str) -> str:
    """Escape unprintable characters, such as ESC and line breaks, that could drive a terminal.

    The escapes are JSON's (RFC 8259, 7), so a JSON text keeps its meaning.
    """
    return "".join(c if c.isprintable() or c in BLANKS else json.dumps(c)[1:-1] for c in text)


def plain(text: str) -> str:
    """Escape untrusted text for `console`: it then has no markup and no control sequences."""
    return escape("\n".join(map(printable, text.splitlines())))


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

    def report(text: str) -> None:
        nonlocal due
        if text and time.monotonic() > due:
            due = time.monotonic() + LOGGED_SECONDS
            console.print(f"    {text}")

    return report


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
    """Wait as `wait_until` does, but restart the timeout whenever ``marks`` returns a new value.

    A new state also restarts it, unless it differs only by a number, which may be a duration.
    """
    seen: set[str] = set()
    due = time.monotonic() + seconds / PROGRESS_CHECKS
    state: str | None = ""

    def stalled() -> str | None:
        nonlocal state, due
        if (state := missing()) is None:
            return None
        known = len(seen)
        seen.add(re.sub(r"\b\d+", "", state))
        if time.monotonic() > due:
            seen.update(marks())
            due = time.monotonic() + seconds / PROGRESS_CHECKS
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
    """Wait until ``condition`` returns None; until then, it returns what is still missing.

    It is called every ``poll`` seconds: POLL_SECONDS by default, less when clients are waiting.

    Raises:
        CitadelleError: after ``seconds``, with the last state seen; or the condition's own error,
            once it has failed for ERROR_GRACE_SECONDS.
    """
    answered = time.monotonic()
    deadline = answered + seconds
    while True:
        try:
            if (missing := condition()) is None:
                return
            answered = time.monotonic()
        except CitadelleError as error:
            if time.monotonic() > answered + ERROR_GRACE_SECONDS:
                raise
            missing = str(error)
        if time.monotonic() > deadline:
            raise CitadelleError(
                f"{what} : toujours pas après {seconds:.0f} s (dernier état : {missing})."
                + (f"\n{advice}" if advice else "")
            )
        time.sleep(POLL_SECONDS if poll is None else poll)

"""Wait for a condition, with a timeout."""

from __future__ import annotations

import re
import time
from collections.abc import Callable

from citadelle.base.errors import CitadelleError

# A condition is polled at this interval, in seconds.
POLL_SECONDS = 0.5
# A condition may keep raising errors for this long before the wait fails: a container may be
# restarting, or the network may drop briefly.
ERROR_GRACE_SECONDS = 5.0
# `wait_progressing` calls ``marks`` only this many times per timeout, as it slows the work down.
PROGRESS_CHECKS = 6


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

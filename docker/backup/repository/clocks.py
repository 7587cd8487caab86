"""Keep a wrong clock from deleting data, and from delaying a job.

A date alone never shows that something is old: the machines of a cluster may share one clock, or
one time server. So ages are also counted on the kernel's monotonic clock, which nobody sets. The
log keeper uses this module too.
"""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from backup.repository.state_files import replace, stored

# As in cron, a clock that goes back by less than this does not run a job a second time.
SET_BACK_SECONDS = 3 * 3600
# The count is written at this interval, so a restart loses no more of it.
SAVE_SECONDS = 600
# Two readings may come from different boots or machines, so one step counts for this at most.
LONGEST_STEP_SECONDS = 3600
# Backups and log files come at least weekly, so a longer interval may be a jump of the clock.
LONGEST_INTERVAL_SECONDS = 8 * 86400


class Count(NamedTuple):
    """The age of each item, in seconds, when the monotonic clock showed ``uptime``."""

    uptime: float
    ages: Mapping[str, float]


# The count goes on here while a full disk refuses its file.
_counts: dict[Path, Count] = {}


def is_future(date: float, now: float) -> bool:
    """Tell whether a date is so far ahead that a clock was wrong, or is wrong now."""
    return date > now + SET_BACK_SECONDS


def ages(path: Path, dates: Mapping[str, float]) -> dict[str, float]:
    """Return for how long the machine has run since it first saw each of these dated items.

    The count is kept in ``path``, and only advances if this is called at least hourly.
    """
    uptime = time.monotonic()
    before = _counts.get(path) or _read(path)
    elapsed = uptime - before.uptime
    if before.ages.keys().isdisjoint(dates):
        found = _estimated(dates)
    else:
        step = min(max(elapsed, 0), LONGEST_STEP_SECONDS)
        found = {name: before.ages[name] + step if name in before.ages else 0 for name in dates}
    if found.keys() != before.ages.keys() or not 0 <= elapsed < SAVE_SECONDS:
        _counts[path] = Count(uptime, found)
        with contextlib.suppress(OSError):
            replace(path, json.dumps(_counts[path]._asdict()))
    return dict(found)


def _read(path: Path) -> Count:
    """Return the stored count; it is empty if its file is absent or damaged."""
    found = stored(path)
    try:
        return Count(float(found["uptime"]), {n: float(age) for n, age in found["ages"].items()})
    except (KeyError, TypeError, ValueError, AttributeError):
        return Count(0, {})


def _estimated(dates: Mapping[str, float]) -> dict[str, float]:
    """Return the ages with which a count starts: the intervals up to the newest past item."""
    now = time.time()
    found = dict.fromkeys(dates, 0.0)
    past = [name for name in dates if dates[name] <= now]
    age, later = 0.0, None
    for name in sorted(past, key=dates.__getitem__, reverse=True):
        if later is not None and later - dates[name] <= LONGEST_INTERVAL_SECONDS:
            age += later - dates[name]
        found[name] = age
        later = dates[name]
    return found

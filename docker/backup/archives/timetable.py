"""Work out which monthly and yearly archives a rule asks for, and when each one expires. Pure.

A month is a number: twelve times its year, plus 0 for January. A year's first archive is its yearly
one, so the next month's takes over when January's is lost.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime, tzinfo
from typing import NamedTuple

YEAR = 12


class Rule(NamedTuple):
    """How many archives a database keeps."""

    monthly: int
    yearly: int
    # Archives are due from this time on; 0 means that databases.yml asks for no new one.
    since: int
    # The two numbers last changed at this time.
    changed: int


class Period(NamedTuple):
    """A month or a year that needs an archive, with its bounds in Unix time."""

    name: str
    start: float
    end: float


def month_of(moment: float, zone: tzinfo) -> int:
    """Return the month of a Unix time."""
    day = datetime.fromtimestamp(moment, zone)
    return day.year * YEAR + day.month - 1


def label(month: int) -> str:
    """Return a month as in ISO 8601."""
    return f"{month // YEAR}-{month % YEAR + 1:02}"


def _start(month: int, zone: tzinfo) -> float:
    return datetime(month // YEAR, month % YEAR + 1, 1, tzinfo=zone).timestamp()


def updated(
    rules: Mapping[str, Rule], declared: Mapping[str, Sequence[int]], now: int
) -> dict[str, Rule]:
    """Apply the declared numbers; a database that declares none any more keeps its last ones."""
    found = {name: rule._replace(since=0) for name, rule in rules.items()}
    for name, (monthly, yearly) in declared.items():
        before = rules.get(name, Rule(monthly, yearly, 0, now))
        same = (before.monthly, before.yearly) == (monthly, yearly)
        if not monthly and not yearly:
            since = 0
        elif before.since:
            since = min(before.since, now)  # the clock may have been set back
        else:
            since = now
        found[name] = Rule(monthly, yearly, since, before.changed if same else now)
    return found


def missing(rule: Rule, archived: Collection[int], now: float, zone: tzinfo) -> list[Period]:
    """Return the periods that the rule keeps and that have no archived month, oldest first."""
    if not rule.since:
        return []
    first = month_of(rule.since, zone)
    last = month_of(now, zone)
    years = range(max(first // YEAR, last // YEAR - rule.yearly + 1), last // YEAR + 1)
    months = range(max(first, last - rule.monthly + 1), last + 1)
    spans = {str(year): range(year * YEAR, (year + 1) * YEAR) for year in years}
    spans |= {label(month): range(month, month + 1) for month in months}
    # When a month and a year start together, the month's archive serves both.
    periods = {}
    for name, span in spans.items():
        if not any(month in archived for month in span):
            start = max(_start(span.start, zone), rule.since)
            periods[start] = Period(name, start, _start(span.stop, zone))
    return [periods[start] for start in sorted(periods)]


def usable_backups(rule: Rule, period: Period, stops: Sequence[float]) -> list[float]:
    """Return those end times of sound backups from which a period's archive can be made."""
    before_end = [stop for stop in stops if stop < period.end]
    if period.start == rule.since:
        # The first archive waits for a backup, since the database may be as new as its rule.
        return [stop for stop in before_end if stop >= period.start]
    return before_end


def is_lost(rule: Rule, period: Period, stops: Sequence[float], now: float) -> bool:
    """Tell whether a period is over and no backup leads to it."""
    return now >= period.end and not usable_backups(rule, period, stops)


def expiry(rule: Rule, month: int, archived: Collection[int]) -> int:
    """Return the month at whose start an archive expires, given the months with a sound one."""
    january = month - month % YEAR
    is_yearly = not any(earlier in archived for earlier in range(january, month))
    monthly_expiry = month + rule.monthly
    yearly_expiry = january + YEAR * rule.yearly if is_yearly else 0
    return max(monthly_expiry, yearly_expiry)

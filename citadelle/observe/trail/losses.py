"""Find the periods that the logs have lost, or for which nothing shows that they are whole."""

from __future__ import annotations

import math
import operator
from collections.abc import Collection, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import pairwise

from citadelle.observe.trail.gaps import Cause, Gap, uncovered
from citadelle.observe.trail.record import CHECK_SECONDS, Log, Server

# A node's monitor, Patroni and PostgreSQL all start within this time.
START_SECONDS = 60


def of_log(log: Log, days: int) -> Iterator[Gap]:
    """Yield what one directory has lost."""
    nodes = (log.node,)
    for file, end in log.spans():
        if file.state == "lost":
            yield Gap(Cause.LOST, file.opened, end, nodes)
        elif file.state == "trimmed":
            yield Gap(Cause.TRIMMED, file.opened, end, nodes)
    if log.is_postgresql and (lifetime := log.lifetime):
        yield from _without_record(log, *lifetime)
        yield from _deleted_files(log, days, lifetime[1])
        yield from _full_disks(log, "postgresql", Cause.FULL)
        yield from _full_disks(log, "journal", Cause.JOURNAL_FULL)
        yield from _crashes(log)
        if log.is_full:
            yield Gap(Cause.FULL, min(log.checked or math.inf, lifetime[1]), math.inf, nodes)


def _without_record(log: Log, start: float, end: float) -> Iterator[Gap]:
    nodes = (log.node,)
    if log.recorded_since is None:
        is_running = log.now - end < CHECK_SECONDS
        yield Gap(Cause.UNRECORDED, -math.inf, math.inf if is_running else end, nodes)
        return
    if start < log.recorded_since - START_SECONDS:
        yield Gap(Cause.UNRECORDED, -math.inf, log.recorded_since, nodes)
    checked = max(log.checked, log.recorded_since)
    if log.has_run_long(checked, log.now):
        yield Gap(Cause.UNCHECKED, checked, math.inf, nodes)


def _deleted_files(log: Log, days: int, last_seen: float) -> Iterator[Gap]:
    """Yield the files that the monitor has seen, and for which not even a marker remains."""
    present = {file.opened: file for file in log.files}
    seen = {_opened(name) for _, _, name in log.facts("file")}
    times = sorted(seen | present.keys())
    oldest_kept = log.now - timedelta(days).total_seconds()
    marker = None
    for opened, end in pairwise([*times, last_seen]):
        if opened in present:
            marker = None if present[opened].name.endswith(".json") else opened
        elif marker is None or _day(marker) != _day(opened):
            cause = Cause.EXPIRED if opened < oldest_kept else Cause.MISSING
            yield Gap(cause, opened, end, (log.node,))


def _opened(name: str) -> float:
    return datetime.fromisoformat(name.partition(".")[0]).replace(tzinfo=UTC).timestamp()


def _day(seconds: float) -> int:
    return datetime.fromtimestamp(seconds, UTC).toordinal()


def _full_disks(log: Log, disk: str, cause: Cause) -> Iterator[Gap]:
    """Yield each time from the last check before the disk was full, to the first one after."""
    states = log.states("", lambda fact: fact == ("full", "", disk))
    for number, state in enumerate(states):
        if state.facts:
            start = states[number - 1].last if number else state.first
            end = states[number + 1].first if number + 1 < len(states) else math.inf
            yield Gap(cause, start, end, (log.node,))


def _crashes(log: Log) -> Iterator[Gap]:
    """Yield the end of each log that a machine left open, since PostgreSQL never flushes it."""
    for before, after in pairwise(log.states("", lambda fact: fact[0] == "boot")):
        opened_before = [file for file in log.files if file.opened <= before.last]
        if not opened_before:
            continue
        file = opened_before[-1]
        if file.last and not file.is_stopped:
            end = min(after.first, max(file.last, before.last) + CHECK_SECONDS)
            yield Gap(Cause.CRASH, file.last, end, (log.node,))


def of_cluster(logs: Sequence[Log], unread: Collection[str]) -> Iterator[Gap]:
    """Yield the periods of which no log remains, for the whole cluster or for one of its nodes.

    ``logs`` are those of PostgreSQL. The ``unread`` nodes are already known to be missing.
    """
    lifetimes = [lifetime for log in logs if (lifetime := log.lifetime)]
    if not lifetimes:
        if not unread:
            yield Gap(Cause.NO_LOG, -math.inf, math.inf)
        return
    first = min(start for start, _ in lifetimes)
    created = [int(Server(*fact[2:]).created) for log in logs for fact in log.facts("server")]
    # After the loss of every machine, restored data are older than all the logs.
    is_from_creation = any(abs(one - first) < CHECK_SECONDS for one in created)
    yield Gap(Cause.NO_CLUSTER if is_from_creation else Cause.NO_LOG, -math.inf, first)
    for start, end in uncovered((first, max(end for _, end in lifetimes)), lifetimes):
        yield Gap(Cause.NO_LOG, start, end)
    yield from (gap for gap in _missing_members(logs) if gap.nodes[0] not in unread)


def _missing_members(logs: Sequence[Log]) -> Iterator[Gap]:
    """Yield the periods when a node saw another in the cluster, and the other has no log of."""
    kept: dict[str, list[tuple[float, float]]] = {}
    for log in logs:
        if lifetime := log.lifetime:
            widened = (lifetime[0] - START_SECONDS, lifetime[1] + CHECK_SECONDS)
            kept.setdefault(log.node, []).append(widened)
    for log in logs:
        for fact in log.facts("member"):
            member = fact[2]
            for state in log.states("", partial(operator.eq, fact)):
                if state.facts:
                    for start, end in uncovered((state.first, state.last), kept.get(member, ())):
                        yield Gap(Cause.MISSING, start, end, (member,))

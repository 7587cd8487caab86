"""Record the latencies, errors and write gaps of a load, in memory independent of its rate.

The current second has a histogram; a closed one keeps five numbers (40 bytes). The clock is
monotonic, so setting the machine's time changes no figure.
"""

from __future__ import annotations

import math
import threading
import time
from array import array
from collections.abc import Callable
from dataclasses import dataclass, replace

import psycopg

from citadelle.lab.load.load_plan import Clock
from citadelle.lab.load.result import ErrorClass, Gap, Mark, Second, milliseconds

# A closed second keeps: requests answered, errors, and p50, p99 and maximum in seconds.
COLUMNS = 5
# This is enough to recognise an error; libpq lists every host that it tried.
MESSAGE_LENGTH = 400

# A bucket is 5 % wide, so a percentile is overstated by at most 5 %.
GROWTH = 1.05
# Latencies under 10 µs are noise, and no client waits 1,000 s (session.ANSWER_SECONDS).
LOWEST_SECONDS = 1e-5
HIGHEST_SECONDS = 1e3

_LOG_GROWTH = math.log(GROWTH)
BUCKETS = math.ceil(math.log(HIGHEST_SECONDS / LOWEST_SECONDS) / _LOG_GROWTH) + 1


@dataclass(frozen=True)
class Snapshot:
    """The state of a run at one moment; latencies are those of the last full second."""

    elapsed: float
    answered: int
    last: Second | None
    errors: tuple[ErrorClass, ...]
    gap_seconds: float | None


def describe(error: Exception) -> tuple[str, str]:
    """Return an error's class (of its SQLSTATE, or else its type's name) and its message."""
    state = error.sqlstate if isinstance(error, psycopg.Error) else None
    message = " ".join(str(error).split())[:MESSAGE_LENGTH]
    return state[:2] if state else type(error).__name__, message


class Recorder:
    """The counts, latencies, errors, gaps and marks of one run. It is thread-safe."""

    def __init__(
        self,
        *,
        writes: bool = True,
        clock: Clock = time.monotonic,
        classify: Callable[[Exception], tuple[str, str]] = describe,
    ) -> None:
        self._classify = classify
        self.clock = clock
        self.start = clock()
        self.reads = 0
        self.acknowledged = 0
        self.total = Histogram()
        self.gap = Gap(0.0, 0.0)
        self._writes = writes
        self._last_write = self.start
        self._lock = threading.Lock()
        self._second = Histogram()
        self._failed = 0
        self._closed = array("d")
        self._errors: dict[tuple[str, str], ErrorClass] = {}
        self._refusals: dict[tuple[str, str], ErrorClass] = {}
        self._marks: list[Mark] = []

    def answered(self, due: float, now: float, *, write: bool) -> None:
        """Count a request that was due and answered at these times of the clock."""
        with self._lock:
            self._roll(now)
            self._second.add(now - due)
            if write:
                self.acknowledged += 1
                self._widen(now)
            else:
                self.reads += 1

    def resume(self) -> None:
        """Restart the measure of the gap, after a pause that the client chose to make."""
        with self._lock:
            self._last_write = self.clock()

    def failed(self, stage: str, error: Exception) -> None:
        """Count an error that the application sees, when connecting or at a request."""
        with self._lock:
            now = self.clock()
            self._roll(now)
            self._failed += 1
            self._count(self._errors, stage, error, now - self.start)

    def refused(self, error: Exception) -> None:
        """Count a failed connection attempt that the pool hid by retrying."""
        with self._lock:
            self._count(self._refusals, "connexion", error, self.clock() - self.start)

    def mark(self, text: str) -> None:
        """Record an event on the timeline."""
        with self._lock:
            self._marks.append(Mark(self.clock() - self.start, text))

    def finish(self, end: float) -> None:
        """Close the last second; an outage that lasts until ``end`` (clock) is a gap too."""
        with self._lock:
            self._widen(max(end, self._last_write))
            self._roll(max(end, self.clock()))
            if self._second.count or self._failed:
                self._close()

    def snapshot(self) -> Snapshot:
        """Return the current figures, including a gap that is still open."""
        with self._lock:
            now = self.clock()
            self._roll(now)
            gap = max(self.gap.seconds, now - self._last_write) if self._writes else None
            seconds = self._seconds(max(0, len(self._closed) // COLUMNS - 1))
            answered = self.acknowledged + self.reads
            last = seconds[0] if seconds else None
            return Snapshot(now - self.start, answered, last, self.errors(), gap)

    def errors(self) -> tuple[ErrorClass, ...]:
        """Return the errors that the application saw, the most frequent first."""
        return tuple(sorted(self._errors.values(), key=lambda e: -e.count))

    def refusals(self) -> tuple[ErrorClass, ...]:
        """Return the attempts to connect that the pool repeated, the most frequent first."""
        return tuple(sorted(self._refusals.values(), key=lambda e: -e.count))

    def marks(self) -> tuple[Mark, ...]:
        """Return the marks in order."""
        return tuple(self._marks)

    def seconds(self) -> tuple[Second, ...]:
        """Return every closed second."""
        return tuple(self._seconds(0))

    def _seconds(self, first: int) -> list[Second]:
        found = []
        for at in range(first, len(self._closed) // COLUMNS):
            done, errors, *latencies = self._closed[at * COLUMNS : (at + 1) * COLUMNS]
            found.append(Second(at, int(done), int(errors), *map(milliseconds, latencies)))
        return found

    def _widen(self, now: float) -> None:
        """Note the time since the last acknowledged write, if it is the longest."""
        if now - self._last_write > self.gap.seconds:
            self.gap = Gap(self._last_write - self.start, now - self._last_write)
        self._last_write = max(self._last_write, now)

    def _roll(self, now: float) -> None:
        """Close the seconds before this moment."""
        while len(self._closed) // COLUMNS < math.floor(now - self.start):
            self._close()

    def _close(self) -> None:
        second = self._second
        latencies = (second.percentile(50), second.percentile(99), second.maximum)
        if not second.count:
            latencies = (math.nan, math.nan, math.nan)
        self._closed.extend((second.count, self._failed, *latencies))
        self.total.merge(second)
        if second.count:
            second.clear()
        self._failed = 0

    def _count(
        self, known: dict[tuple[str, str], ErrorClass], stage: str, error: Exception, at: float
    ) -> None:
        name, message = self._classify(error)
        first = known.get((stage, name)) or ErrorClass(stage, name, 0, message, at)
        known[stage, name] = replace(first, count=first.count + 1)


class Histogram:
    """Counts latencies (seconds) in logarithmic buckets, and keeps the exact maximum."""

    def __init__(self) -> None:
        self.counts = array("Q", bytes(8 * BUCKETS))
        self.count = 0
        self.maximum = 0.0

    def add(self, seconds: float) -> None:
        """Count one latency."""
        self.counts[_bucket(seconds)] += 1
        self.count += 1
        self.maximum = max(self.maximum, seconds)

    def merge(self, other: Histogram) -> None:
        """Add everything that another one counted."""
        for index, count in enumerate(other.counts):
            if count:
                self.counts[index] += count
        self.count += other.count
        self.maximum = max(self.maximum, other.maximum)

    def clear(self) -> None:
        """Reset the counts."""
        self.counts = array("Q", bytes(8 * BUCKETS))
        self.count = 0
        self.maximum = 0.0

    def percentile(self, percent: float) -> float:
        """Return the latency (s) that ``percent`` % of requests do not exceed; NaN when empty.

        It is the upper bound of the bucket of the nearest rank, capped at the maximum. The true
        value is lower by a factor of GROWTH at most.
        """
        if not self.count:
            return math.nan
        rank = max(1, math.ceil(self.count * percent / 100))
        seen = 0
        for index, count in enumerate(self.counts[:-1]):
            seen += count
            if seen >= rank:
                return min(LOWEST_SECONDS * GROWTH ** (index + 1), self.maximum)
        return self.maximum


def _bucket(seconds: float) -> int:
    if seconds <= LOWEST_SECONDS:
        return 0
    return min(int(math.log(seconds / LOWEST_SECONDS) / _LOG_GROWTH), BUCKETS - 1)

"""The options and thresholds of a load, and the schedule of its requests."""

from __future__ import annotations

import itertools
import math
import threading
import time
from collections.abc import Callable

from citadelle.lab.load.load_plan import LoadPlan

Clock = Callable[[], float]


class Pace:
    """Schedules the requests of a run; the first free client takes the next one.

    In an open loop the n-th request is due n / rate seconds after the start, whether or not a
    client is free to send it. A stall therefore delays requests and does not cancel them.
    """

    def __init__(self, plan: LoadPlan, clock: Clock = time.monotonic) -> None:
        self.plan = plan
        self.clock = clock
        self.start = clock()
        self._end = math.inf if plan.duration_seconds is None else plan.duration_seconds
        self._end += self.start
        self._numbers = itertools.count()  # next() on it is atomic
        self._idle = itertools.count(1)
        self._stopped = threading.Event()

    def take(self) -> float | None:
        """Wait for the next request and return when it was due (clock); None when it is over."""
        number = next(self._numbers)
        if self.plan.requests is not None and number >= self.plan.requests:
            # Only the last idle client ends the run, as others may hold the last requests.
            if next(self._idle) >= self.plan.threads:
                self.stop()
            return None
        due = self.start + number / self.plan.rate if self.plan.rate else self.clock()
        self._stopped.wait(min(due, self._end) - self.clock())
        return None if self.over() else due

    def pause(self) -> None:
        """Wait between two requests of a client."""
        if self.plan.pause_seconds:
            self.wait(self.plan.pause_seconds)

    def wait(self, seconds: float) -> None:
        """Wait, but not beyond the end of the run."""
        self._stopped.wait(min(seconds, self._end - self.clock()))

    def stop(self) -> None:
        """End the run now, if it has not ended yet."""
        self._end = min(self._end, self.clock())
        self._stopped.set()

    def over(self) -> bool:
        """Return whether the run has ended, so that no request may start."""
        return self.clock() >= self._end

    @property
    def end(self) -> float:
        """The time at which the run ended or will end; infinite while that is unknown."""
        return self._end

    def due(self) -> int | None:
        """Return how many requests were due by the end of an open loop; None if closed."""
        if not self.plan.rate or not math.isfinite(self._end):
            return None
        owed = math.ceil((self._end - self.start) * self.plan.rate)
        return owed if self.plan.requests is None else min(owed, self.plan.requests)

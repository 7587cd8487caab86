"""The options and thresholds of a load, and the schedule of its requests."""

from __future__ import annotations

import difflib
import itertools
import math
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field

from citadelle.base.errors import CitadelleError

Clock = Callable[[], float]

MODES = ("rw", "ro", "mixed")
PATHS = ("pooled", "rw", "ro")
# Each client is a thread of one Python process; with more, Python is what gets measured.
MAX_THREADS = 1000
# How long a pool keeps a connection: psycopg_pool's own default (`max_lifetime`).
LIFETIME_SECONDS = 3600.0
# What `fail_on` may name, with the unit that operators read; all are maxima but the last.
THRESHOLDS = {
    "errors": "erreurs",
    "gap": "s sans écriture acquittée",
    "p50": "ms (p50)",
    "p99": "ms (p99)",
    "max": "ms (maximum)",
    "throughput": "requêtes/s (minimum)",
}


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


@dataclass(frozen=True)
class LoadPlan:
    """The options of one run; without a duration or a request count, it lasts until stopped.

    ``path`` is the endpoint: the poolers, or the load balancers' R/W or R/O port. The mode
    ``mixed`` alternates writes and reads. ``rate`` (requests per second, all threads together)
    makes an open loop, where latency counts from the time when a request was due. With ``kept``, a
    pool replaces each connection between two requests, before it is ``lifetime_seconds`` old;
    without it, each request connects. ``fail_on`` maps names of THRESHOLDS to limits.

    Raises:
        CitadelleError: with every contradiction, one line each.
    """

    threads: int = 8
    pause_seconds: float = 0.0
    duration_seconds: float | None = None
    requests: int | None = None
    mode: str = "rw"
    path: str = "pooled"
    rate: float | None = None
    kept: bool = True
    lifetime_seconds: float = LIFETIME_SECONDS
    fail_on: Mapping[str, float] = field(default_factory=dict)

    def __post_init__(self) -> None:
        problems = [*self._numbers(), *self._choices(), *self._thresholds()]
        if problems:
            raise CitadelleError("\n".join(problems))

    @property
    def writes(self) -> bool:
        """Whether some requests write."""
        return self.mode != "ro"

    @property
    def service(self) -> str:
        """The name of the endpoint in :mod:`citadelle.clients.connect`."""
        return "pooled_ro" if self.path == "pooled" and not self.writes else self.path

    def _numbers(self) -> Iterator[str]:
        if not 1 <= self.threads <= MAX_THREADS:
            yield f"--threads : {self.threads} n'est pas entre 1 et {MAX_THREADS}."
        if self.pause_seconds < 0:
            yield f"--pause : {self.pause_seconds:g} s est négatif."
        for option, value in (
            ("--duration", self.duration_seconds),
            ("--requests", self.requests),
            ("--rate", self.rate),
            ("--lifetime", self.lifetime_seconds),
        ):
            if value is not None and value <= 0:
                yield f"{option} : {value:g} doit être positif."

    def _choices(self) -> Iterator[str]:
        if self.mode not in MODES:
            yield f"--mode : « {self.mode} » inconnu ({', '.join(MODES)})."
        if self.path not in PATHS:
            yield f"--path : « {self.path} » inconnu ({', '.join(PATHS)})."
        if self.path == "ro" and self.writes:
            yield "--path ro mène aux réplicas, qui n'écrivent pas : ajoutez --mode ro."
        if self.rate and self.pause_seconds:
            yield "--rate fixe déjà la cadence : retirez --pause."

    def _thresholds(self) -> Iterator[str]:
        for name, limit in self.fail_on.items():
            if name not in THRESHOLDS:
                yield _unknown(name)
            elif limit < 0:
                yield f"--fail-on : {name}={limit:g} est négatif."
        if "gap" in self.fail_on and not self.writes:
            yield "--fail-on gap mesure les écritures : --mode ro n'en fait aucune."


def thresholds(text: str) -> dict[str, float]:
    """Parse ``--fail-on``: ``gap=3,errors=0``; decimal point or not.

    Raises:
        CitadelleError: for an entry that is not ``name=number``.
    """
    found = {}
    for entry in filter(None, (part.strip() for part in text.split(","))):
        name, _, number = entry.partition("=")
        try:
            if not math.isfinite(value := float(number)):
                raise ValueError(number)
            found[name.strip()] = value
        except ValueError:
            raise CitadelleError(
                f"--fail-on : « {entry} » illisible (attendu : nom=nombre, comme gap=3)."
            ) from None
    return found


def from_options(  # noqa: PLR0913  # one argument per option of the task
    *,
    threads: int,
    pause: float,
    duration: float,
    requests: int,
    mode: str,
    path: str,
    rate: float,
    reconnect: bool,
    lifetime: float,
    fail_on: str,
) -> LoadPlan:
    """Return the plan of a command line, where 0 means « no limit »."""
    return LoadPlan(
        threads=threads,
        pause_seconds=pause,
        duration_seconds=duration or None,
        requests=requests or None,
        mode=mode,
        path=path,
        rate=rate or None,
        kept=not reconnect,
        lifetime_seconds=lifetime,
        fail_on=thresholds(fail_on),
    )


def _unknown(name: str) -> str:
    close = difflib.get_close_matches(name, THRESHOLDS, n=1)
    hint = f", voulez-vous dire {close[0]} ?" if close else ""
    return f"--fail-on : « {name} » inconnu ({', '.join(THRESHOLDS)}{hint})."

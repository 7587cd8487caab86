"""Random faults for a while; the same seed gives the same order."""

from __future__ import annotations

import random
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace

from citadelle.prove.chaos import drills, faults_planned
from citadelle.prove.chaos.catalogue import FAULTS
from citadelle.prove.chaos.fault import Fault

# Not what takes an operator: planned changes, and the loss of the preferred site.
UNAIDED = tuple(fault for fault in FAULTS if fault not in (*faults_planned.FAULTS, drills.SITE))


def draw(faults: Sequence[Fault], seed: int, seconds: float) -> Iterator[Fault]:
    """Yield faults until the time is over, each once before any comes again.

    Without their targets: these are medians, which `chaos.run --runs 5` judges.
    """
    order, end = random.Random(seed), time.monotonic() + seconds  # noqa: S311  # to be played again
    while True:
        for fault in order.sample(faults, len(faults)):
            yield replace(fault, max_gap_seconds=None, max_pooled_errors=None)
            if time.monotonic() > end:
                return

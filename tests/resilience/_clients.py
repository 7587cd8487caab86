"""Run pooled clients that write and read during a planned operation, and must see no error."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from citadelle.base.waiting import wait_until
from citadelle.base.workspace import ROOT
from citadelle.lab.faults.loads import LIFETIME_SECONDS
from citadelle.lab.load.load import Load
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.result import Result
from citadelle.lab.load.run import running
from citadelle.model.cluster import Cluster
from tests.operator import argv, environment

AROUND_SECONDS = 3.0
BREATH_SECONDS = 0.1


@dataclass(frozen=True)
class Seen:
    """A command that ran under load, and what writers and readers saw of it."""

    done: subprocess.CompletedProcess[str]
    writers: Result
    readers: Result


def command(cluster: Cluster, seconds: float, *task: str) -> subprocess.CompletedProcess[str]:
    """Run an Invoke task with the given timeout."""
    return subprocess.run(
        argv(*task),
        cwd=ROOT,
        env=environment(cluster.home),
        capture_output=True,
        text=True,
        timeout=seconds,
        check=False,
    )


@contextmanager
def served(
    cluster: Cluster, lifetime_seconds: float = LIFETIME_SECONDS
) -> Iterator[tuple[Load, Load]]:
    """Run pooled writers and readers from shortly before the block until shortly after it."""
    writing, reading = (
        LoadPlan(
            threads=4,
            path="pooled",
            mode=mode,
            pause_seconds=BREATH_SECONDS,
            lifetime_seconds=lifetime_seconds,
        )
        for mode in ("rw", "ro")
    )
    with running(cluster, writing) as writers, running(cluster, reading) as readers:
        _steady(AROUND_SECONDS)
        yield writers, readers
        _steady(AROUND_SECONDS)


def served_during(cluster: Cluster, seconds: float, *task: str) -> Seen:
    """Run an Invoke task while pooled clients write and read."""
    with served(cluster) as (writers, readers):
        done = command(cluster, seconds, *task)
    return Seen(done, writers.result, readers.result)


def _steady(seconds: float) -> None:
    """Let the load run for a while."""
    end = time.monotonic() + seconds
    wait_until(lambda: None if time.monotonic() > end else "charge", "Charge", 2 * seconds)

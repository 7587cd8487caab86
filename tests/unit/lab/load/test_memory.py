"""Test that the load generator's memory does not grow with the number of requests."""

from __future__ import annotations

import gc
import sys

import pytest

from citadelle.lab.load.ledger import RECORD, Ledger, WriteOutcome, compare
from citadelle.lab.load.recorder import Recorder
from tests.unit.stress_lab import LOST, Clock

SAMPLES = 80_000
WARM_UP = 10_000
# The samples are spread over an hour, in seconds.
SPAN = 3600
# Memory may grow by this many blocks, for buffers, first error messages and free lists.
BLOCKS = 2000
CLIENTS = 16


def push(recorder: Recorder, clock: Clock, ledger: Ledger, first: int, last: int) -> None:
    """Record acknowledged writes, with an occasional error."""
    step = SPAN / SAMPLES
    answered, books = recorder.answered, [book.append for book in ledger.books]
    for n in range(first, last):
        clock.now += step
        answered(clock.now - 1e-4 * (n % 9973 + 1), clock.now, write=True)
        books[n % CLIENTS](WriteOutcome.ACKNOWLEDGED, n // CLIENTS + 1, 0x0AD14115, 7)
        if n % 1000 == 0:
            recorder.failed("requête", LOST)


def blocks() -> int:
    """Return how many blocks Python's allocator has handed out."""
    gc.collect()
    return sys.getallocatedblocks()


@pytest.fixture(scope="module")
def recorded_run(tmp_path_factory: pytest.TempPathFactory) -> tuple[Recorder, Ledger, int]:
    """Record all the samples, and measure how many blocks were added after the warm-up."""
    clock = Clock()
    recorder = Recorder(clock=clock)
    ledger = Ledger(tmp_path_factory.mktemp("ledger"), CLIENTS)
    push(recorder, clock, ledger, 0, WARM_UP)
    before = blocks()
    push(recorder, clock, ledger, WARM_UP, SAMPLES)
    return recorder, ledger, blocks() - before


def test_objects_do_not_accumulate(recorded_run: tuple[Recorder, Ledger, int]) -> None:
    _, _, grown = recorded_run

    assert grown < BLOCKS


def test_a_second_costs_forty_bytes(recorded_run: tuple[Recorder, Ledger, int]) -> None:
    """Only the per-second statistics grow with time, by 144 kB an hour."""
    recorder, _, _ = recorded_run
    recorder.finish(recorder.clock())
    closed = recorder._closed

    assert len(closed) * closed.itemsize <= 40 * (SPAN + 1)
    assert recorder.total.count == SAMPLES


def test_every_sample_is_compared_in_flat_memory(
    recorded_run: tuple[Recorder, Ledger, int],
) -> None:
    """Both sides are streams; one row of each is in memory."""
    _, ledger, _ = recorded_run
    ledger.close()
    size = sum(path.stat().st_size for path in ledger.directory.iterdir())
    each = SAMPLES // CLIENTS
    present = ((client, n) for client in range(CLIENTS) for n in range(1, each + 1))
    before = blocks()
    verdict = compare(ledger.entries(), present)
    grown = blocks() - before
    ledger.remove()

    assert (verdict.kept, verdict.clean, size) == (SAMPLES, True, SAMPLES * RECORD.size)
    assert grown < BLOCKS

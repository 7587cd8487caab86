"""A ledger client records each write, error and latency as the application sees it."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Callable, Iterator
from pathlib import Path

import psycopg
import pytest

from citadelle.lab.load.ledger import RECORD, Entry, WriteOutcome, compare
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.result import Gap
from citadelle.lab.load.worker import LedgerClient
from tests.unit import stress_lab
from tests.unit.stress_lab import LOST, Clock, Cluster, fail

Make = Callable[[LoadPlan, Cluster], LedgerClient]


@pytest.fixture
def make_worker(tmp_path: Path) -> Iterator[Make]:
    """Yield a factory of clients, and close their ledger files afterwards."""
    with contextlib.ExitStack() as stack:

        def made(plan: LoadPlan, cluster: Cluster) -> LedgerClient:
            found = stress_lab.client(plan, cluster, tmp_path)
            stack.callback(found.book.close)
            return found

        yield made


def answer() -> None:
    """Let a request succeed."""


def entries(worker: LedgerClient, directory: Path) -> list[Entry]:
    """Return the entries of the client's ledger file."""
    worker.book.close()
    return [Entry._make(r) for r in RECORD.iter_unpack((directory / "book").read_bytes())]


def run(worker: LedgerClient, requests: int) -> None:
    """Make the client send that many requests, one after the other."""
    for _ in range(requests):
        worker.request(worker.pace.clock())
    worker.recorder.finish(worker.pace.clock())


@pytest.mark.parametrize(
    ("error", "outcome"),
    [
        (LOST, WriteOutcome.DOUBT),
        (psycopg.errors.AdminShutdown("terminating"), WriteOutcome.DOUBT),
        (psycopg.errors.ProtocolViolation("server conn crashed?"), WriteOutcome.DOUBT),
        (psycopg.errors.QueryCanceled("canceling"), WriteOutcome.DOUBT),
        (psycopg.errors.StatementCompletionUnknown("?"), WriteOutcome.DOUBT),
        (psycopg.errors.InternalError_("?"), WriteOutcome.DOUBT),
        (psycopg.errors.ReadOnlySqlTransaction("read-only"), WriteOutcome.REFUSED),
        (psycopg.errors.UniqueViolation("duplicate"), WriteOutcome.REFUSED),
        (psycopg.errors.SerializationFailure("retry"), WriteOutcome.REFUSED),
        (psycopg.errors.TooManyConnections("too many"), WriteOutcome.REFUSED),
    ],
)
def test_failed_write_is_in_doubt_or_refused(
    make_worker: Make, tmp_path: Path, error: psycopg.Error, outcome: WriteOutcome
) -> None:
    """A write counts as refused only if the error rules out a commit."""
    worker = make_worker(LoadPlan(), Cluster(Clock(), iter([fail(error)])))
    run(worker, 1)

    assert [entry.outcome for entry in entries(worker, tmp_path)] == [outcome]
    assert sum(e.count for e in worker.recorder.errors()) == 1


def test_lost_answer_is_not_a_lost_write(make_worker: Make, tmp_path: Path) -> None:
    """An unanswered write is in doubt, whether or not it was committed."""
    cluster = Cluster(Clock(), itertools.cycle([answer, fail(LOST)]))
    worker = make_worker(LoadPlan(), cluster)
    run(worker, 4)
    committed = [*cluster.present, (0, 4)]
    found = compare(entries(worker, tmp_path), sorted(committed))

    assert (found.kept, found.doubt_present, found.doubt_absent) == (2, 1, 1)
    assert found.clean


def test_gap_spans_reconnections(make_worker: Make) -> None:
    """Failed attempts between two acknowledged writes do not shorten the gap."""
    clock = Clock()
    cluster = Cluster(clock, iter([answer, fail(LOST), answer]))

    def refuse() -> None:
        clock.now += 3
        raise LOST

    cluster.connecting = iter([answer, answer, refuse, refuse, answer])
    worker = make_worker(LoadPlan(), cluster)
    run(worker, 5)

    # Writes succeed at 1 s and 9 s. One fails at 2 s, and connections fail at 5 s and 8 s.
    assert worker.recorder.gap == Gap(1.0, 8.0)


def test_errors_are_those_that_the_application_sees(make_worker: Make) -> None:
    """Connection errors and request errors are counted separately."""
    cluster = Cluster(Clock(), iter([fail(LOST)]))
    cluster.connecting = iter([fail(LOST), answer])
    worker = make_worker(LoadPlan(), cluster)
    run(worker, 2)

    assert sorted(e.stage for e in worker.recorder.errors()) == ["connexion", "requête"]


def test_refused_connection_sends_nothing(make_worker: Make, tmp_path: Path) -> None:
    """No sequence number is used, so no write is in doubt."""
    cluster = Cluster(Clock())
    cluster.connecting = iter([fail(LOST), answer])
    worker = make_worker(LoadPlan(), cluster)
    run(worker, 2)

    assert [entry.sequence for entry in entries(worker, tmp_path)] == [1]


def test_open_loop_counts_a_stall_in_latency(make_worker: Make) -> None:
    """One request stalls for 10 s: those that were due meanwhile waited too."""
    clock = Clock()

    def stall() -> None:
        clock.now += 10

    cluster = Cluster(clock, itertools.chain([stall], itertools.repeat(answer)), seconds=0.01)
    worker = make_worker(LoadPlan(rate=10, requests=100), cluster)
    worker.run()
    worker.recorder.finish(clock.now)

    # The 100 requests were due over 10 s, so the median one waited about half the stall.
    assert worker.recorder.total.count == 100
    assert 4.5 < worker.recorder.total.percentile(50) < 6.5


def test_closed_loop_counts_a_stall_once(make_worker: Make) -> None:
    """Without a rate, the stall shows in only one request, which is why --rate exists."""
    clock = Clock()

    def stall() -> None:
        clock.now += 10

    cluster = Cluster(clock, itertools.chain([stall], itertools.repeat(answer)), seconds=0.01)
    worker = make_worker(LoadPlan(requests=100), cluster)
    worker.run()
    worker.recorder.finish(clock.now)

    assert worker.recorder.total.percentile(98) < 0.02


def test_mixed_is_a_write_then_a_read(make_worker: Make) -> None:
    worker = make_worker(LoadPlan(mode="mixed"), Cluster(Clock()))
    run(worker, 5)

    assert (worker.recorder.acknowledged, worker.recorder.reads) == (3, 2)


def test_own_write_that_cannot_be_read_is_an_error(make_worker: Make) -> None:
    """A server that lacks an acknowledged write cannot be the current primary."""
    cluster = Cluster(Clock())
    worker = make_worker(LoadPlan(mode="mixed"), cluster)
    run(worker, 1)
    cluster.present.clear()
    run(worker, 1)

    assert [e.name for e in worker.recorder.errors()] == ["StaleRead"]


def test_connection_refused_after_the_end_is_no_error(make_worker: Make) -> None:
    """The run was over: the application had stopped asking."""
    clock = Clock()
    cluster = Cluster(clock)
    worker = make_worker(LoadPlan(duration_seconds=1), cluster)

    def late() -> None:
        clock.now += 2
        raise LOST

    cluster.connecting = iter([late])
    worker.request(clock.now)

    assert worker.recorder.errors() == ()

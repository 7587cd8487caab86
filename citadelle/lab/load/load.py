"""The load generator: it runs clients in background threads until the plan or the caller stops."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable
from concurrent import futures
from datetime import UTC, datetime
from uuid import UUID

from citadelle.base.errors import CitadelleError
from citadelle.lab.load.ledger import Ledger, Verdict
from citadelle.lab.load.load_plan import LoadPlan, Pace
from citadelle.lab.load.recorder import Recorder, Snapshot
from citadelle.lab.load.result import Result, milliseconds
from citadelle.lab.load.session import ANSWER_SECONDS, STOP_SECONDS, ConnectionSource
from citadelle.lab.load.worker import Client, LedgerClient

FLUSH_SECONDS = 1.0


class LoadGenerator:
    """Starts and stops the threads of a load: one for each client, one for a periodic job."""

    def __init__(self, plan: LoadPlan) -> None:
        self.plan = plan
        self.pace = Pace(plan)
        self._ended = threading.Event()
        self._executor = futures.ThreadPoolExecutor(plan.threads + 1, "load")
        self._clients: list[futures.Future[None]] = []
        self._jobs: list[futures.Future[None]] = []

    def start_clients(self, clients: Iterable[Client]) -> None:
        """Run each client in a thread of its own."""
        for client in clients:
            self._clients.append(self._executor.submit(self._guarded, client.run))

    def start_job(self, seconds: float, job: Callable[[], None]) -> None:
        """Call ``job`` at this interval until ``end``. There is a thread for only one job."""

        def repeat() -> None:
            while not self._ended.wait(seconds):
                job()

        self._jobs.append(self._executor.submit(self._guarded, repeat))

    def stop(self) -> None:
        """Start no more requests; those in flight have STOP_SECONDS to finish."""
        self.pace.stop()

    def wait(self, seconds: float) -> bool:
        """Wait that long at most for the clients to end; return whether they have."""
        return not futures.wait(self._clients, seconds).not_done

    def expired(self, since: float) -> bool:
        """Return whether a statement sent at this time (of the pace's clock) has timed out."""
        now = self.pace.clock()
        return now - since > ANSWER_SECONDS or now - self.pace.end > STOP_SECONDS

    def end(self) -> None:
        """Stop, wait for every thread, and raise the exception that one of them died of, if any."""
        self.stop()
        futures.wait(self._clients)
        self._ended.set()
        self._executor.shutdown()
        self._close()
        for future in (*self._clients, *self._jobs):
            future.result()

    def _close(self) -> None:
        """Release what the clients shared, once every thread has ended."""

    def _guarded(self, work: Callable[[], None]) -> None:
        """Stop the whole run when a thread dies of a bug or of a full disk."""
        try:
            work()
        except BaseException:
            self.stop()
            raise


class Load(LoadGenerator):
    """A run of ledger clients: start it, mark events, end it, then read ``result``."""

    def __init__(self, plan: LoadPlan, ledger: Ledger) -> None:
        self.ledger = ledger
        self.started = datetime.now(UTC)
        self.recorder = Recorder(writes=plan.writes)
        self._result: Result | None = None
        super().__init__(plan)

    @property
    def run(self) -> UUID:
        """The identifier of the run in the ledger's table."""
        return self.ledger.run

    @property
    def result(self) -> Result:
        """The result of the run; raises CitadelleError while the run is not over."""
        if self._result is None:
            raise CitadelleError("La charge court encore : son résultat vient après la fin.")
        return self._result

    def start(self, source: ConnectionSource) -> None:
        """Start one client for each file of the ledger."""
        self.start_clients(
            LedgerClient(self.pace, source, self.recorder, self.run, book)
            for book in self.ledger.books
        )
        self.start_job(FLUSH_SECONDS, self.ledger.flush)

    def mark(self, text: str) -> None:
        """Record an event on the timeline, such as the start or the end of a fault."""
        self.recorder.mark(text)

    def snapshot(self) -> Snapshot:
        """Return the current figures."""
        return self.recorder.snapshot()

    def conclude(self, verdict: Verdict) -> None:
        """Build the result, once the ledger has been compared with the primary."""
        seen, total = self.recorder, self.recorder.total
        handled = seen.acknowledged + seen.reads + sum(e.count for e in seen.errors())
        owed = self.pace.due()
        self._result = Result(
            plan=self.plan,
            started=self.started.isoformat(timespec="milliseconds"),
            run=str(self.run),
            duration_seconds=self.pace.end - self.pace.start,
            writes=seen.acknowledged,
            reads=seen.reads,
            p50_ms=milliseconds(total.percentile(50)),
            p99_ms=milliseconds(total.percentile(99)),
            max_ms=milliseconds(total.maximum) if total.count else None,
            longest_gap=seen.gap if self.plan.writes else None,
            errors=seen.errors(),
            refusals=seen.refusals(),
            unsent=0 if owed is None else max(0, owed - handled),
            seconds=seen.seconds(),
            marks=seen.marks(),
            verdict=verdict,
        )

    def _close(self) -> None:
        self.ledger.close()
        self.recorder.finish(self.pace.end)

"""The request loop that every client of a load runs, and the client that writes the ledger."""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from uuid import UUID

import psycopg

from citadelle.lab.load import ledger_table
from citadelle.lab.load.ledger import LedgerFile, WriteOutcome
from citadelle.lab.load.load_plan import Pace
from citadelle.lab.load.recorder import Recorder
from citadelle.lab.load.session import Connection, ConnectionSource

# The delay between two attempts to connect doubles, from the first value to the last.
FIRST_BACKOFF_SECONDS = 0.05
LAST_BACKOFF_SECONDS = 0.25
# The stages at which a client can meet an error.
CONNECTING, ASKING = "connexion", "requête"


class StaleRead(psycopg.DataError):
    """A client cannot read back a write that was acknowledged to it."""


@dataclass
class Client(ABC):
    """Sends requests at the pace of the run, records their errors, and reconnects."""

    pace: Pace
    source: ConnectionSource
    recorder: Recorder
    backoff: float = field(default=FIRST_BACKOFF_SECONDS, init=False)

    def run(self) -> None:
        """Send requests until the run is over."""
        while (due := self.pace.take()) is not None:
            self.request(due)
            self.pace.pause()

    def request(self, due: float) -> None:
        """Borrow a connection and send one request; record the error if either fails."""
        stage = CONNECTING
        try:
            with self.source.borrow() as connection:
                stage = ASKING
                self._ask(connection, due)
        except psycopg.Error as error:
            if self._counts(stage):
                self.recorder.failed(stage, error)
                self._back_off(stage)
            return
        self.backoff = FIRST_BACKOFF_SECONDS

    def _counts(self, stage: str) -> bool:
        """Tell whether an error counts; a wait for the pool that the stop cuts short does not."""
        return stage == ASKING or not self.pace.over()

    def _back_off(self, stage: str) -> None:
        if stage == CONNECTING:
            self.pace.wait(self.backoff)
            self.backoff = min(2 * self.backoff, LAST_BACKOFF_SECONDS)

    @abstractmethod
    def _ask(self, connection: Connection, due: float) -> None:
        """Send the request that was due at this time, and record its answer."""


@dataclass
class LedgerClient(Client):
    """Writes or reads one row per request; ``sent`` and ``acknowledged`` are sequence numbers."""

    run_id: UUID
    book: LedgerFile
    sent: int = 0
    acknowledged: int = 0
    requests: int = 0

    def _ask(self, connection: Connection, due: float) -> None:
        write = self._next_is_a_write()
        (self._write if write else self._read)(connection)
        self.recorder.answered(due, self.pace.clock(), write=write)

    def _next_is_a_write(self) -> bool:
        self.requests += 1
        mode = self.pace.plan.mode
        return mode == "rw" or (mode == "mixed" and self.requests % 2 == 1)

    def _write(self, connection: Connection) -> None:
        self.sent += 1
        try:
            found = ledger_table.write_row(connection, self.run_id, self.book.client, self.sent)
        except psycopg.Error as error:
            doubt = ledger_table.in_doubt(error)
            self.book.append(WriteOutcome.DOUBT if doubt else WriteOutcome.REFUSED, self.sent)
            raise
        self.acknowledged = self.sent
        self.book.append(WriteOutcome.ACKNOWLEDGED, self.sent, *found)

    def _read(self, connection: Connection) -> None:
        """Read back the last acknowledged write; a run that writes nothing looks for no row."""
        last = self.acknowledged
        if not ledger_table.row_exists(connection, self.run_id, self.book.client, last) and last:
            raise StaleRead(
                f"écriture acquittée introuvable (client {self.book.client}, n° {last})"
            )

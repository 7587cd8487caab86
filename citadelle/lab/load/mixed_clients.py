"""The kinds of clients of the mixed workload, each in a thread with a connection of its own."""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from uuid import UUID, uuid4

import psycopg

from citadelle.lab.load.mixed_databases import BATCHES, REPORTS, Databases
from citadelle.lab.load.session import ANSWER_SECONDS, DEAD_PEER, STOP_SECONDS, Connection, patient

TRANSACTION_SECONDS = 20.0
# Longer than a standby lets a reader hold back replay (max_standby_streaming_delay, 30 s).
REPORT_SECONDS = 45.0
# Rows of a kilobyte: two WAL segments, more than the lag that HAProxy allows a replica.
BURST_ROWS, BURST_PAUSE_SECONDS = 32_000, 15.0
RETRY_SECONDS = 0.5
NAME = "citadelle-mixte"

TABLES = {
    REPORTS: """
        DROP TABLE IF EXISTS accounts;
        CREATE TABLE accounts AS SELECT n AS id, 0 AS balance FROM generate_series(1, 20000) AS n
    """,
    BATCHES: """
        DROP TABLE IF EXISTS staging, commits;
        CREATE TABLE staging (id int, payload text);
        CREATE TABLE commits (id uuid PRIMARY KEY)
    """,
}
BURST = "INSERT INTO staging SELECT n, repeat(md5(n::text), 30) FROM generate_series(1, %s) AS n"


@dataclass(frozen=True)
class Kind:
    """One kind of client; ``work`` does one unit, and tells whether it was done whole."""

    name: str
    title: str
    database: str | None
    service: str
    work: Callable[[Client, Connection], bool]
    pause_seconds: float = 0.0


class Client:
    """Repeats its work until it is stopped, and connects again after each error."""

    def __init__(self, kind: Kind, databases: Databases, stop: threading.Event) -> None:
        self.kind, self.stop = kind, stop
        self.answered = self.completed = 0
        self.longest_wait = 0.0
        self.errors: Counter[str] = Counter()
        self.messages: dict[str, str] = {}
        self.acknowledged: set[UUID] = set()
        self._parameters = databases.parameters(kind.database, kind.service) | DEAD_PEER
        self._waiting_since = time.monotonic()

    def run(self) -> None:
        """Work until the stop."""
        connect = partial(patient(self._expired).connect, autocommit=True, application_name=NAME)
        while not self.stop.is_set():
            stage = "connexion"
            try:
                with closing(connect(**self._parameters)) as connection:
                    stage = "requête"
                    while not self.stop.is_set():
                        self.completed += self.kind.work(self, connection)
                        self.rest(self.kind.pause_seconds)
            except psycopg.Error as error:
                name = f"{stage} : {type(error).__name__}"
                self.errors[name] += 1
                self.messages.setdefault(name, str(error).strip().partition("\n")[0])
                self.stop.wait(RETRY_SECONDS)
        self._waited()

    def ask(self, connection: Connection, sql: str, *values: object) -> None:
        """Run a statement, and note for how long none had succeeded."""
        connection.execute(sql, values or None)
        self.answered += 1
        self._waited()

    def begin_write(self, connection: Connection) -> UUID:
        """Begin a transaction with a row by which its commit is looked for afterwards."""
        connection.execute("BEGIN")
        self.ask(connection, "INSERT INTO commits VALUES (%s)", key := uuid4())
        return key

    def commit(self, connection: Connection, key: UUID) -> None:
        """Commit it."""
        self.ask(connection, "COMMIT")
        self.acknowledged.add(key)

    def hold(self, connection: Connection, sql: str, seconds: float) -> bool:
        """Repeat a statement for so long; return False when the stop came first."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            if self.stop.is_set():
                return False
            self.ask(connection, sql)
        return True

    def rest(self, seconds: float) -> None:
        """Pause: this is no wait for the cluster."""
        self.stop.wait(seconds)
        self._waiting_since = time.monotonic()

    def _waited(self) -> None:
        now = time.monotonic()
        self.longest_wait = max(self.longest_wait, now - self._waiting_since)
        self._waiting_since = now

    def _expired(self, since: float) -> bool:
        return time.monotonic() - since > (STOP_SECONDS if self.stop.is_set() else ANSWER_SECONDS)


def _transaction(offset: float, client: Client, connection: Connection) -> bool:
    """Commit by the clock, so that two clients stay half a period apart after any error."""
    key = client.begin_write(connection)
    seconds = TRANSACTION_SECONDS - (time.monotonic() + offset) % TRANSACTION_SECONDS
    whole = client.hold(connection, "SELECT pg_sleep(0.2)", seconds)
    client.commit(connection, key)
    return whole


def _report(client: Client, connection: Connection) -> bool:
    connection.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
    sql = "SELECT sum(balance), pg_sleep(0.2) FROM accounts"
    whole = client.hold(connection, sql, REPORT_SECONDS)
    client.ask(connection, "COMMIT")
    return whole


def _update(client: Client, connection: Connection) -> bool:
    client.ask(connection, "UPDATE accounts SET balance = balance + 1 WHERE mod(id, 20) = 0")
    client.ask(connection, "VACUUM accounts")
    return True


def _listen(client: Client, connection: Connection) -> bool:
    connection.execute("LISTEN citadelle_mixte")
    client.ask(connection, "NOTIFY citadelle_mixte")
    if not list(connection.notifies(timeout=STOP_SECONDS, stop_after=1)):
        raise psycopg.OperationalError("notification non reçue")
    return True


def _bulk_load(client: Client, connection: Connection) -> bool:
    key = client.begin_write(connection)
    client.ask(connection, "TRUNCATE staging")
    client.ask(connection, BURST, BURST_ROWS)
    client.commit(connection, key)
    return True


KINDS = (
    *(
        Kind("transaction", "Transactions de 20 s", BATCHES, "pooled", partial(_transaction, at))
        for at in (0, TRANSACTION_SECONDS / 2)
    ),
    Kind("report", "Rapport sur un réplica", REPORTS, "ro", _report, 5.0),
    Kind("update", "UPDATE et VACUUM", REPORTS, "rw", _update, 2.0),
    Kind("listen", "Session LISTEN", None, "rw", _listen, 0.5),
    Kind("bulk", "Chargements en masse", BATCHES, "rw", _bulk_load, BURST_PAUSE_SECONDS),
)

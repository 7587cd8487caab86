"""How the clients of a load connect: through psycopg's pool, per request, or once each."""

from __future__ import annotations

import logging
import select
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from typing import Any, Protocol

import psycopg
from psycopg.abc import RV, PQGen
from psycopg_pool import ConnectionPool, PoolTimeout

from citadelle.lab.load.load_plan import LoadPlan

# A client waits for an answer a little longer than PgBouncer queues a request (query_wait_timeout,
# 60 s). After that, none will come.
ANSWER_SECONDS = 65.0
# Once the run is over, requests in flight have this long; then they are in doubt.
STOP_SECONDS = 10.0
# How long a request waits for a connection before the application sees an error: psycopg_pool's
# own default (`timeout`).
POOL_TIMEOUT_SECONDS = 30.0
# psycopg_pool retries after 1, 2, 4, 8... s, and that backoff would be measured instead of the
# cluster. So it gives up after RETRY_SECONDS, and waiting requests restart it after twice that.
RETRY_SECONDS = 0.1
# The pool connects in this many threads, since a frozen host blocks each for seconds.
CONNECTORS = 16
NAME = "citadelle-stress"

Connection = psycopg.Connection[Any]
Expired = Callable[[float], bool]


class AnswerTimeout(psycopg.OperationalError):
    """The server did not answer in time; the statement may have been executed."""


class TimeoutConnection(psycopg.Connection[Any]):
    """A connection with a client-side timeout on answers, which libpq does not offer."""

    @staticmethod
    def expired(since: float) -> bool:
        """Return whether a statement sent at this monotonic time has timed out."""
        return time.monotonic() - since > ANSWER_SECONDS

    def wait(self, gen: PQGen[RV], interval: float = 0.1, timeout: float | None = None) -> RV:
        """Run one exchange with the server; raise AnswerTimeout when it times out."""
        return super().wait(self._bounded(gen), interval=interval, timeout=timeout)

    def _bounded(self, gen: PQGen[RV]) -> PQGen[RV]:
        start = time.monotonic()
        try:
            wanted = next(gen)
            while True:
                ready = yield wanted
                if not ready and self.expired(start):
                    raise AnswerTimeout(f"pas de réponse en {time.monotonic() - start:.0f} s")
                wanted = gen.send(ready)
        except StopIteration as end:
            result: RV = end.value
            return result


def with_timeout(expired: Expired) -> type[TimeoutConnection]:
    """Return a connection class that times out when ``expired`` says so."""
    return type("Connection", (TimeoutConnection,), {"expired": staticmethod(expired)})


class ConnectionSource(Protocol):
    """Provides the connections of one client or of several."""

    def borrow(self) -> AbstractContextManager[Connection]:
        """Lend a connection for one request; raise psycopg.Error when there is none."""

    def close(self) -> None:
        """Close the connections that are kept."""


class PerRequest:
    """Opens a connection for each request, so that the application sees every refusal."""

    def __init__(self, parameters: dict[str, Any], expired: Expired, name: str = NAME) -> None:
        self._class = with_timeout(expired)
        self._parameters = {**parameters, "application_name": name, "autocommit": True}

    def borrow(self) -> AbstractContextManager[Connection]:
        """Open a connection that is closed at the end of the block."""
        return closing(self._class.connect(**self._parameters))

    def close(self) -> None:
        """Do nothing, since no connection is kept."""


class Dedicated(PerRequest):
    """Keeps the connection of a single client from one request to the next, until an error."""

    _connection: Connection | None = None

    @contextmanager
    def borrow(self) -> Iterator[Connection]:
        """Lend the connection, after opening it if there is none."""
        if self._connection is None:
            self._connection = self._class.connect(**self._parameters)
        try:
            yield self._connection
        except psycopg.Error:
            self.close()
            raise

    def close(self) -> None:
        """Close the connection."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None


class Pooled:
    """psycopg's pool, with one connection per client; it replaces broken ones by itself."""

    def __init__(
        self,
        parameters: dict[str, Any],
        expired: Expired,
        plan: LoadPlan,
        refused: Callable[[Exception], None],
        over: Callable[[], bool],
    ) -> None:
        self._over = over
        name = f"{NAME}-{uuid.uuid4().hex}"
        self._log = _Refusals(name, refused)
        logging.getLogger("psycopg.pool").addHandler(self._log)
        self._pool = ConnectionPool(
            connection_class=with_timeout(expired),
            kwargs=parameters | {"application_name": NAME, "autocommit": True},
            min_size=plan.threads,
            max_size=plan.threads,
            max_lifetime=plan.lifetime_seconds,
            name=name,
            reconnect_timeout=RETRY_SECONDS,
            num_workers=min(plan.threads, CONNECTORS),
            open=True,
        )

    @contextmanager
    def borrow(self) -> Iterator[Connection]:
        """Lend a connection that is not known to be broken; PoolTimeout when none comes."""
        connection = self._get()
        try:
            yield connection
        finally:
            self._pool.putconn(connection)

    def close(self) -> None:
        """Close every connection."""
        self._pool.close(timeout=STOP_SECONDS)
        logging.getLogger("psycopg.pool").removeHandler(self._log)

    def _get(self) -> TimeoutConnection:
        deadline = time.monotonic() + POOL_TIMEOUT_SECONDS
        while True:
            try:
                connection = self._pool.getconn(timeout=2 * RETRY_SECONDS)
            except PoolTimeout:
                if time.monotonic() > deadline or self._over():
                    waited = f"aucune connexion en {POOL_TIMEOUT_SECONDS:.0f} s"
                    raise PoolTimeout(waited) from None
                continue
            if usable(connection):
                return connection
            self._pool.putconn(connection)


def usable(connection: Connection) -> bool:
    """Return whether an idle connection is still open, without a round trip."""
    try:
        while not connection.closed and select.select([connection], [], [], 0)[0]:
            connection.pgconn.consume_input()
    except psycopg.Error:
        return False
    return not connection.closed


class _Refusals(logging.Handler):
    """Collects the pool's connection errors, which it reports only in its log."""

    def __init__(self, pool: str, refused: Callable[[Exception], None]) -> None:
        super().__init__(logging.WARNING)
        self._pool = pool
        self._refused = refused

    def emit(self, record: logging.LogRecord) -> None:
        arguments = record.args if isinstance(record.args, tuple) else ()
        if self._pool in arguments:
            for error in arguments:
                if isinstance(error, psycopg.Error):
                    self._refused(error)

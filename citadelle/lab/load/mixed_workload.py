"""The mixed workload: long transactions, a report, VACUUM, LISTEN and bulk loads.

Each is a kind of client of the load generator. Use it as ``with running(databases) as workload``.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from uuid import UUID, uuid4

import psycopg

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab.load import cluster_checks
from citadelle.lab.load.load import LoadGenerator
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.mixed_databases import BATCHES, REPORTS, Databases
from citadelle.lab.load.recorder import Recorder
from citadelle.lab.load.result import ClientReport, ErrorClass, MixedReport
from citadelle.lab.load.session import ANSWER_SECONDS, STOP_SECONDS, Connection, Dedicated
from citadelle.lab.load.worker import Client
from citadelle.model.cluster import Cluster

START_SECONDS = 120.0
TRANSACTION_SECONDS = 20.0
# PostgreSQL's default max_standby_streaming_delay (30 s) would cancel a report this long.
REPORT_SECONDS = 45.0
# These rows of 1 kB fill two WAL segments, more than the lag that HAProxy allows a replica.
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
# CHECKPOINT is always immediate. Starting a backup requests a spread checkpoint, which goes on
# after the statement is cancelled; the backup itself ends with the session.
SPREAD_CHECKPOINT = """
SET statement_timeout = '500ms';
DO $$ BEGIN PERFORM pg_backup_start('charge mixte', fast => false);
EXCEPTION WHEN query_canceled THEN NULL; END $$;
"""


@dataclass(frozen=True)
class Kind:
    """A kind of client; ``work`` does one unit of work and returns whether it completed it."""

    name: str
    title: str
    database: str | None
    service: str
    work: Callable[[MixedClient, Connection], bool]
    pause_seconds: float = 0.0


class MixedClient(Client):
    """Repeats the work of its kind on one connection; its recorder's gap is its longest wait."""

    def __init__(self, kind: Kind, databases: Databases, generator: LoadGenerator) -> None:
        source = Dedicated(
            databases.parameters(kind.database, kind.service), generator.expired, NAME
        )
        super().__init__(generator.pace, source, Recorder(classify=_classify))
        self.kind = kind
        self.completed = 0
        self.acknowledged: set[UUID] = set()

    def run(self) -> None:
        """Work until the run is over, then close the connection."""
        with closing(self.source):
            super().run()
        self.recorder.finish(self.pace.clock())

    def execute(self, connection: Connection, sql: str, *values: object) -> None:
        """Run a statement. Any answer ends a wait, so the recorder counts it as a write."""
        start = self.pace.clock()
        connection.execute(sql, values or None)
        self.recorder.answered(start, self.pace.clock(), write=True)

    @contextmanager
    def transaction(self, connection: Connection) -> Iterator[None]:
        """Run the block in a transaction, with a row that later shows whether its commit held."""
        connection.execute("BEGIN")
        self.execute(connection, "INSERT INTO commits VALUES (%s)", key := uuid4())
        yield
        self.execute(connection, "COMMIT")
        self.acknowledged.add(key)

    def repeat(self, connection: Connection, sql: str, seconds: float) -> bool:
        """Repeat a statement for so long; return False if the run ends first."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            if self.pace.over():
                return False
            self.execute(connection, sql)
        return True

    def _ask(self, connection: Connection, _due: float) -> None:
        if not self.pace.over():
            self.completed += self.kind.work(self, connection)
            self.pace.wait(self.kind.pause_seconds)
            self.recorder.resume()

    def _counts(self, _stage: str) -> bool:
        return True

    def _back_off(self, _stage: str) -> None:
        self.pace.wait(RETRY_SECONDS)


def _classify(error: Exception) -> tuple[str, str]:
    return type(error).__name__, str(error).strip().partition("\n")[0]


def _transaction(offset: float, client: MixedClient, connection: Connection) -> bool:
    """Commit at fixed times, so that two clients stay half a period apart after any error."""
    with client.transaction(connection):
        seconds = TRANSACTION_SECONDS - (time.monotonic() + offset) % TRANSACTION_SECONDS
        return client.repeat(connection, "SELECT pg_sleep(0.2)", seconds)


def _report(client: MixedClient, connection: Connection) -> bool:
    connection.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
    sql = "SELECT sum(balance), pg_sleep(0.2) FROM accounts"
    whole = client.repeat(connection, sql, REPORT_SECONDS)
    client.execute(connection, "COMMIT")
    return whole


def _update(client: MixedClient, connection: Connection) -> bool:
    client.execute(connection, "UPDATE accounts SET balance = balance + 1 WHERE mod(id, 20) = 0")
    client.execute(connection, "VACUUM accounts")
    return True


def _listen(client: MixedClient, connection: Connection) -> bool:
    connection.execute("LISTEN citadelle_mixte")
    client.execute(connection, "NOTIFY citadelle_mixte")
    if not list(connection.notifies(timeout=STOP_SECONDS, stop_after=1)):
        raise psycopg.OperationalError("notification non reçue")
    return True


def _bulk_load(client: MixedClient, connection: Connection) -> bool:
    with client.transaction(connection):
        client.execute(connection, "TRUNCATE staging")
        client.execute(connection, BURST, BURST_ROWS)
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


class Workload(LoadGenerator):
    """A run with one client for each entry of KINDS; ``report`` is set once it is over."""

    def __init__(self, databases: Databases) -> None:
        super().__init__(LoadPlan(threads=len(KINDS)))
        self.clients = [MixedClient(kind, databases, self) for kind in KINDS]
        self.report: MixedReport | None = None

    def expired(self, since: float) -> bool:
        """Time each statement by itself: a bulk load may need several after the stop."""
        limit = STOP_SECONDS if self.pace.over() else ANSWER_SECONDS
        return self.pace.clock() - since > limit

    def idle(self) -> str | None:
        """Describe the clients that are not at work yet; return None when all are.

        Two VACUUMs are required, because the first may run before the report takes its snapshot.
        """
        first = {"update": 2, "bulk": 1}
        late = [
            " : ".join([c.kind.title, *(error.first_message for error in _errors(c))])
            for c in self.clients
            if not c.recorder.acknowledged or c.completed < first.get(c.kind.name, 0)
        ]
        return " ; ".join(late) or None


@contextmanager
def running(databases: Databases) -> Iterator[Workload]:
    """Run the mixed workload during the block, then check the cluster and set ``report``.

    Raises:
        CitadelleError: before the block, when a kind of client is not served.
    """
    cluster = databases.cluster
    _create_tables(databases)
    gaps = cluster_checks.archive_gaps(cluster) if cluster.topology.backup else None
    workload = Workload(databases)
    try:
        workload.start_clients(workload.clients)
        wait_until(workload.idle, "Charge mixte", START_SECONDS, "Voir « invoke status ».")
        _spread_checkpoint(cluster)
        workload.start_job(2 * BURST_PAUSE_SECONDS, partial(_renew_checkpoint, cluster, workload))
        yield workload
    finally:
        workload.end()
    present, unread = None, []
    try:
        present = cluster_checks.committed_keys(databases)
    except CitadelleError as error:
        unread.append(str(error))
    kinds = groupby(workload.clients, lambda client: client.kind.name)
    workload.report = MixedReport(
        clients=tuple(_client_report([*same], present) for _, same in kinds),
        unread=tuple(unread),
        replication=tuple(cluster_checks.replication_problems(cluster)),
        archive=None if gaps is None else tuple(cluster_checks.archive_problems(cluster, gaps)),
    )


def running_if_mixed(databases: Databases | None) -> AbstractContextManager[Workload | None]:
    """Return a context that runs the mixed workload, or nothing with the simple profile."""
    return running(databases) if databases else nullcontext()


def _create_tables(databases: Databases) -> None:
    """Recreate the workload's tables, and wait until the replicas have them."""
    try:
        for name, sql in TABLES.items():
            with psycopg.connect(**databases.parameters(name, "rw")) as connection:
                connection.execute(sql)
    except psycopg.Error as error:
        reason = " ".join(str(error).split())
        raise CitadelleError(f"Charge mixte : {reason}\nVoir « invoke status ».") from None
    if late := cluster_checks.replication_problems(databases.cluster):
        raise CitadelleError(late[0])


def _spread_checkpoint(cluster: Cluster) -> None:
    leader = Patroni(cluster).require_leader()
    postgres.run_sql(cluster.topology, leader, SPREAD_CHECKPOINT, seconds=BURST_PAUSE_SECONDS)


def _renew_checkpoint(cluster: Cluster, workload: Workload) -> None:
    """Keep a spread checkpoint under way, whichever node is the primary."""
    if not workload.pace.over():
        with ignoring(CitadelleError):  # a fault may have killed the primary just now
            _spread_checkpoint(cluster)


def _errors(client: MixedClient) -> list[ErrorClass]:
    return sorted(client.recorder.errors(), key=lambda error: error.first_at)


def _client_report(same: Sequence[MixedClient], present: set[UUID] | None) -> ClientReport:
    """Add up the clients of one kind; ``present`` holds the commits that the primary has."""
    acknowledged = {key for client in same for key in client.acknowledged}
    errors: Counter[str] = Counter()
    messages = {}
    for error in (error for client in same for error in _errors(client)):
        errors[name := f"{error.stage} : {error.name}"] += error.count
        messages[name] = error.first_message
    return ClientReport(
        name=same[0].kind.name,
        title=same[0].kind.title,
        completed=sum(client.completed for client in same),
        longest_wait_seconds=max(client.recorder.gap.seconds for client in same),
        errors=dict(errors),
        messages=messages,
        lost=len(acknowledged - present) if acknowledged and present is not None else None,
    )

"""The mixed workload in the background: ``with running(databases) as workload``."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from itertools import groupby
from uuid import UUID

import psycopg

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import wait_until
from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab.load import mixed_verdict
from citadelle.lab.load.mixed_clients import BURST_PAUSE_SECONDS, KINDS, TABLES, Client
from citadelle.lab.load.mixed_databases import Databases
from citadelle.lab.load.mixed_report import ClientReport, MixedReport
from citadelle.model.cluster import Cluster

START_SECONDS = 120.0
# CHECKPOINT is always immediate. Starting a backup asks for a spread one, which goes on when
# nobody waits for it any more; the backup ends with the session.
SPREAD_CHECKPOINT = """
SET statement_timeout = '500ms';
DO $$ BEGIN PERFORM pg_backup_start('charge mixte', fast => false);
EXCEPTION WHEN query_canceled THEN NULL; END $$;
"""


class Workload:
    """The clients of one run; ``report`` is there once it is over."""

    def __init__(self, databases: Databases) -> None:
        self.stop = threading.Event()
        self.clients = [Client(kind, databases, self.stop) for kind in KINDS]
        self.report: MixedReport | None = None

    def idle(self) -> str | None:
        """Return the clients that are not at work yet.

        The second VACUUM removes rows that the report may see; the first may precede it.
        """
        first = {"update": 2, "bulk": 1}
        late = [
            " : ".join([c.kind.title, *c.messages.values()])
            for c in self.clients
            if not c.answered or c.completed < first.get(c.kind.name, 0)
        ]
        return " ; ".join(late) or None


@contextmanager
def running(databases: Databases) -> Iterator[Workload]:
    """Have every kind of client at work while the block lasts, then judge the cluster.

    Raises:
        CitadelleError: before the block, when a kind of client is not served.
    """
    cluster = databases.cluster
    _create_tables(databases)
    gaps = mixed_verdict.gaps(cluster) if cluster.topology.backup else None
    workload = Workload(databases)
    with ThreadPoolExecutor(len(workload.clients) + 1, "mixed") as pool:
        try:
            threads = [pool.submit(client.run) for client in workload.clients]
            wait_until(workload.idle, "Charge mixte", START_SECONDS, "Voir « invoke status ».")
            _spread_checkpoint(cluster)
            threads.append(pool.submit(_checkpoints, cluster, workload.stop))
            yield workload
        finally:
            workload.stop.set()
    for thread in threads:
        thread.result()
    present, unread = None, []
    try:
        present = mixed_verdict.commits(databases)
    except CitadelleError as error:
        unread.append(str(error))
    kinds = groupby(workload.clients, lambda client: client.kind.name)
    workload.report = MixedReport(
        clients=tuple(_felt([*same], present) for _, same in kinds),
        unread=tuple(unread),
        replication=tuple(mixed_verdict.replication(cluster)),
        archive=None if gaps is None else tuple(mixed_verdict.archive(cluster, gaps)),
    )


def beside(databases: Databases | None) -> AbstractContextManager[Workload | None]:
    """Return what runs beside the ledger's writes: nothing with the simple profile."""
    return running(databases) if databases else nullcontext()


def _create_tables(databases: Databases) -> None:
    """Make them anew, and wait until the replicas have them."""
    try:
        for name, sql in TABLES.items():
            with psycopg.connect(**databases.parameters(name, "rw")) as connection:
                connection.execute(sql)
    except psycopg.Error as error:
        reason = " ".join(str(error).split())
        raise CitadelleError(f"Charge mixte : {reason}\nVoir « invoke status ».") from None
    if late := mixed_verdict.replication(databases.cluster):
        raise CitadelleError(late[0])


def _spread_checkpoint(cluster: Cluster) -> None:
    leader = Patroni(cluster).require_leader()
    postgres.run_sql(cluster.topology, leader, SPREAD_CHECKPOINT, seconds=BURST_PAUSE_SECONDS)


def _checkpoints(cluster: Cluster, stop: threading.Event) -> None:
    """Keep a spread checkpoint under way, whoever is the primary."""
    while not stop.wait(2 * BURST_PAUSE_SECONDS):
        with suppress(CitadelleError):  # a fault may have taken the primary just now
            _spread_checkpoint(cluster)


def _felt(same: Sequence[Client], present: set[UUID] | None) -> ClientReport:
    acknowledged = {key for client in same for key in client.acknowledged}
    return ClientReport(
        name=same[0].kind.name,
        title=same[0].kind.title,
        completed=sum(client.completed for client in same),
        longest_wait_seconds=max(client.longest_wait for client in same),
        errors=dict(sum((client.errors for client in same), Counter())),
        messages={name: text for client in same for name, text in client.messages.items()},
        lost=len(acknowledged - present) if acknowledged and present is not None else None,
    )

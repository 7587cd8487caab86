"""A consumer of a test_decoding slot, which follows the primary through port 5000."""

import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import psycopg

from citadelle.base.progress import wait_until
from citadelle.clients import connect

SECONDS = 180
# Else it would wait for a machine without power for a quarter of an hour.
TIMEOUTS = {"keepalives_idle": 2, "keepalives_interval": 1, "tcp_user_timeout": 5000}
PEEK = "SELECT data FROM pg_logical_slot_peek_changes(%s, NULL, NULL)"
INSERT = re.compile(r"INSERT: n\[integer\]:(\d+)")


class Consumer:
    """``rows`` has the first column, ``n``, of each inserted row that it has received."""

    def __init__(self, cluster, slot):
        self.cluster, self.slot, self.rows, self.error = cluster, slot, set(), ""

    def read(self):
        """Take what is new; confirm it only once it is received."""
        place = connect.parameters(self.cluster, "rw") | TIMEOUTS
        try:
            with psycopg.connect(**place, autocommit=True) as session:
                (end,) = session.execute("SELECT pg_current_wal_flush_lsn()").fetchone()
                for (change,) in session.execute(PEEK, [self.slot]):
                    self.rows.update(map(int, INSERT.findall(change)))
                session.execute("SELECT pg_replication_slot_advance(%s, %s)", [self.slot, end])
        except psycopg.Error as error:
            self.error = str(error)

    def wait_for(self, rows):
        """Wait until it has them all."""

        def missing():
            return f"{lacking} {self.error}" if (lacking := rows - self.rows) else None

        wait_until(missing, f"Lignes du slot {self.slot}", SECONDS)


@contextmanager
def consuming(cluster, slot):
    """Yield one that reads meanwhile, as the cluster's application account."""
    consumer, stop = Consumer(cluster, slot), threading.Event()

    def follow():
        while not stop.wait(1):
            consumer.read()

    with ThreadPoolExecutor(1) as pool:
        task = pool.submit(follow)
        try:
            yield consumer
        finally:
            stop.set()
        task.result()

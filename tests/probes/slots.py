"""A consumer of a test_decoding slot, which follows the primary through port 5000."""

import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import psycopg

from citadelle.base.waiting import wait_until
from citadelle.clients import connect

SECONDS = 180
# Without these timeouts, the consumer would wait 15 minutes for a machine that has lost power.
TIMEOUTS = {"keepalives_idle": 2, "keepalives_interval": 1, "tcp_user_timeout": 5000}
PEEK = "SELECT data FROM pg_logical_slot_peek_changes(%s, NULL, NULL)"
INSERT = re.compile(r"INSERT: n\[integer\]:(\d+)")


class Consumer:
    """A slot consumer that collects in ``rows`` the first column, ``n``, of inserted rows."""

    def __init__(self, cluster, slot):
        self.cluster, self.slot, self.rows, self.error = cluster, slot, set(), ""

    def read(self):
        """Read the new changes, and advance the slot only after they are received."""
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
        """Wait until all these rows have been received."""

        def missing():
            return f"{lacking} {self.error}" if (lacking := rows - self.rows) else None

        wait_until(missing, f"Lignes du slot {self.slot}", SECONDS)


@contextmanager
def consuming(cluster, slot):
    """Yield a consumer that reads in a thread, as the cluster's application account."""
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

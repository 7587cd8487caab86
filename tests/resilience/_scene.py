"""A healthy cluster with a table of known rows, and helpers for the tests that break it."""

import json
import re
import shlex
from contextlib import closing, contextmanager

import psycopg

from citadelle.base.waiting import wait_until
from citadelle.clients import connect, engine, postgres
from citadelle.clients.patroni import Patroni
from citadelle.clients.prometheus import Prometheus
from citadelle.lab.faults import run, soak
from citadelle.lab.faults.fault import REBUILD_SECONDS, FaultContext
from tests.operator import invoke


def until(condition, what):
    """Wait until the condition is true."""
    wait_until(lambda: None if condition() else "non", what, REBUILD_SECONDS)


class Scene(FaultContext):
    """A cluster to break, whose ``primary``, ``standby`` and ``remote`` are the initial roles."""

    def __init__(self, cluster, *, healthy=False):
        super().__init__(cluster)
        if not healthy:
            self.wait_healthy()
        (self.remote,) = {*cluster.pg} - {self.primary, self.standby}
        self.write("DROP TABLE IF EXISTS kept; CREATE TABLE kept AS SELECT 1 AS n")

    def wait_healthy(self):
        """Wait until the cluster is healthy and fully redundant."""
        run.await_health(run.instruments(self.cluster), REBUILD_SECONDS, "")

    def write(self, sql):
        """Run SQL on the primary as the application."""
        with connect.connection(self.cluster, "rw") as rw:
            rw.execute(sql)

    def go_alone(self):
        """Wait until `status` says that writes wait, then run the command that it gives."""
        self.wait_problem("les écritures attendent")
        said = " ".join(self.status()["problems"])
        (command,) = re.findall(r"« invoke (patronictl [^»]*) »", said)
        self.task(*shlex.split(command))

    def frozen_table_file(self):
        """Freeze the test table, and return its file.

        The ANALYZE that follows a promotion would otherwise set hint bits, and the page image that
        it logs would repair a replica's damaged page.
        """
        self.write("VACUUM (FREEZE, ANALYZE) kept")
        return self.sql(self.primary, "CHECKPOINT; SELECT pg_relation_filepath('public.kept')")

    @contextmanager
    def savepoints(self):
        """Keep a transaction open that has more subtransactions than a snapshot holds."""
        with closing(connect.connection(self.cluster, "rw")) as batch:
            batch.execute(f"BEGIN; {soak.SAVEPOINT * 100}")
            yield batch

    def rows(self):
        """Return the rows of the test table, as soon as port 5000 leads to a primary."""
        found = []

        def unread():
            try:
                with connect.connection(self.cluster, "rw") as rw:
                    found.extend(n for (n,) in rw.execute("SELECT n FROM kept ORDER BY n"))
            except psycopg.OperationalError as error:
                return str(error)
            return None

        wait_until(unread, "Lecture", REBUILD_SECONDS)
        return found

    def sql(self, node, sql):
        """Run SQL on a node as the superuser, in the application's database."""
        database = self.cluster.settings.app_database
        return postgres.run_sql(self.cluster.topology, node, sql, database=database).strip()

    def task(self, *words, code=0, stdin=""):
        """Run an Invoke task, check its exit code, and return its output on one line."""
        done = invoke(self.cluster.home, *words, stdin=stdin, seconds=900)
        print(done.stdout, done.stderr)
        assert done.returncode == code
        assert "Traceback" not in done.stderr
        return " ".join((done.stdout + done.stderr).split())

    def status(self):
        """Return the parsed output of `invoke status --json`."""
        return json.loads(invoke(self.cluster.home, "status", "--json").stdout)

    def wait_problem(self, text):
        """Wait until `status` reports a problem that contains this text."""
        until(lambda: text in " ".join(self.status()["problems"]), text)

    def wait_alert(self, name):
        """Wait until the alert is firing."""
        query = f'ALERTS{{alertname="{name}", alertstate="firing"}}'
        until(lambda: Prometheus(self.cluster).query(query), name)

    def wait_promoted(self, node):
        """Wait until Patroni reports the node as the primary."""
        until(lambda: Patroni(self.cluster).state(node).get("role") == "primary", f"{node} promu")

    def log(self, node, since):
        """Return a node's container log, which has Patroni's and the monitor's messages."""
        return engine.logs(self.container(node), since.isoformat())

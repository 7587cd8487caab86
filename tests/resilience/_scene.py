"""A healthy cluster with a table of known rows, and helpers for the tests that break it."""

import json
from contextlib import closing, contextmanager

import psycopg

from citadelle.base.progress import wait_until
from citadelle.clients import connect, engine, postgres
from citadelle.clients.patroni import Patroni
from citadelle.clients.prometheus import Prometheus
from citadelle.lab.faults import run, soak
from citadelle.lab.faults.fault import REBUILD_SECONDS, FaultContext
from tests.operator import invoke


def until(condition, what):
    """Wait until it is true."""
    wait_until(lambda: None if condition() else "non", what, REBUILD_SECONDS)


class Scene(FaultContext):
    """The nodes keep the roles that they had when the scene began."""

    def __init__(self, cluster, *, healthy=False):
        super().__init__(cluster)
        if not healthy:
            self.wait_healthy()
        (self.remote,) = {*cluster.pg} - {self.primary, self.standby}
        self.write("DROP TABLE IF EXISTS kept; CREATE TABLE kept AS SELECT 1 AS n")

    def wait_healthy(self):
        """Full redundancy."""
        run.await_health(run.instruments(self.cluster), REBUILD_SECONDS, "")

    def write(self, sql):
        """As the application."""
        with connect.connection(self.cluster, "rw") as rw:
            rw.execute(sql)

    @contextmanager
    def savepoints(self):
        """Keep a transaction open that has more subtransactions than a snapshot holds."""
        with closing(connect.connection(self.cluster, "rw")) as batch:
            batch.execute(f"BEGIN; {soak.SAVEPOINT * 100}")
            yield batch

    def rows(self):
        """Those of the primary, once 5000 leads to one."""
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
        """As the superuser, in the application's database."""
        database = self.cluster.settings.app_database
        return postgres.run_sql(self.cluster.topology, node, sql, database=database).strip()

    def task(self, *words, code=0, stdin=""):
        """Run one, and return all that it printed, on one line."""
        done = invoke(self.cluster.home, *words, stdin=stdin, seconds=900)
        print(done.stdout, done.stderr)
        assert done.returncode == code
        assert "Traceback" not in done.stderr
        return " ".join((done.stdout + done.stderr).split())

    def status(self):
        """As programs read it."""
        return json.loads(invoke(self.cluster.home, "status", "--json").stdout)

    def wait_problem(self, text):
        """Until `status` says so."""
        until(lambda: text in " ".join(self.status()["problems"]), text)

    def wait_alert(self, name):
        """Until it fires."""
        query = f'ALERTS{{alertname="{name}", alertstate="firing"}}'
        until(lambda: Prometheus(self.cluster).query(query), name)

    def wait_promoted(self, node):
        """Until it takes writes."""
        until(lambda: Patroni(self.cluster).state(node).get("role") == "primary", f"{node} promu")

    def log(self, node, since):
        """Patroni's and the monitor's."""
        return engine.logs(self.container(node), since.isoformat())

"""An operator's ordinary jobs, each checked by its result, for clusters that lack some nodes."""

import json
import re
import time
from datetime import UTC, datetime

import psycopg
import yaml

from citadelle.base.waiting import wait_until
from citadelle.clients import connect, postgres
from citadelle.model.cluster import Cluster
from tests import operator

SECONDS = 900
# No test client has an address of this documentation network (RFC 5737).
ELSEWHERE = "192.0.2.0/24"


class Jobs:
    """Runs commands on one cluster; ``absent`` lists the nodes that the test has taken away."""

    def __init__(self, home):
        self.home, self.absent = home, ()
        self.passwords, self.databases = {}, {}
        # These are the last duration of each task, and those of each `play_table`.
        self.seconds, self.tables = {}, {}
        self.work_mem = 8

    @property
    def cluster(self):
        return Cluster.load(self.home)

    def present(self, nodes):
        return [node for node in nodes if node not in self.absent]

    def run(self, *task, code=0):
        start = time.monotonic()
        done = operator.invoke(self.home, *task, stdin="", seconds=SECONDS)
        self.seconds[task[0]] = time.monotonic() - start
        print(f"invoke {' '.join(task)}  # {self.seconds[task[0]]:.0f} s", flush=True)
        assert done.returncode == code, done.stdout + done.stderr
        return " ".join((done.stdout + done.stderr).split())

    def status(self):
        return json.loads(operator.invoke(self.home, "status", "--json").stdout)

    def wait_members(self):
        """Wait until the present nodes, and they alone, are a primary and its replicas."""

        def missing():
            members = self.status()["members"]
            states = [one["state"] if one["role"] != "leader" else "leader" for one in members]
            present = self.present(self.cluster.pg)
            ready = sorted(states) == ["leader", *["streaming"] * (len(present) - 1)]
            return None if ready and [one["name"] for one in members] == present else str(members)

        wait_until(missing, "Membres", 300, poll=3)

    def values(self, sql, database="postgres"):
        """Return the distinct answers of the present PostgreSQL nodes."""
        topology = self.cluster.topology
        nodes = self.present(topology.pg)
        return {postgres.run_sql(topology, node, sql, database=database).strip() for node in nodes}

    def connect(self, name, service="pooled", node=None):
        cluster = self.cluster
        nodes = self.present(cluster.pgbouncer if service == "pooled" else cluster.haproxy)
        point = cluster.topology.endpoint(service, node or nodes[0])
        login = {"dbname": self.databases[name], "user": name, "password": self.passwords[name]}
        place = {"host": point.host, "port": point.port}
        return psycopg.connect(
            **connect.parameters(cluster, service) | login | place, autocommit=True
        )

    def ways_in(self, name):
        """Return the endpoints that admit an account; 5001 is tried for each replica."""
        found = set()
        for point in self.cluster.topology.endpoints:
            if point.service in ("rw", "ro", "pooled") and point.node not in self.absent:
                for _ in range(3):
                    try:
                        self.connect(name, point.service, point.node).close()
                        found.add(f"{point.node} {point.service}")
                    except psycopg.OperationalError:
                        continue
        return found

    def change_setting(self, *options):
        self.work_mem += 1
        operator.change_env(self.home, PG_SETTINGS=f"work_mem={self.work_mem}MB")
        self._assert_names_absent(self.run("up", *options))
        assert self.values("SHOW work_mem") == {f"{self.work_mem}MB"}

    def _assert_names_absent(self, said):
        note = said.partition("ne reçoivent aucun changement")[2]
        assert all(node in note for node in self.absent), said

    def add_database(self, name):
        said = self.run("db.add", name)
        self._assert_names_absent(said)
        self.take_password(name, said)
        with self.connect(name) as link:
            link.execute("CREATE TABLE kept AS SELECT 1 AS number")

    def take_password(self, name, said):
        [self.passwords[name]] = re.findall(r"cette seule fois : (\S+)", said)
        [self.databases[name]] = re.findall(r"Base : (\w+)", said)

    def restart_pooler(self):
        self.run("restart", "--node", self.present(self.cluster.pgbouncer)[-1], "--yes")

    def delete_rows(self, name):
        """Make the mistake that a restore undoes, and return an instant before it."""
        before = datetime.now(UTC).isoformat(" ")
        with self.connect(name) as link:
            link.execute("DELETE FROM kept")
        return before

    def assert_rows(self, name):
        with self.connect(name) as link:
            assert link.execute("TABLE kept").fetchall() == [(1,)]

    def restore_database(self, name):
        self.run("restore", "--base", name, "--to", self.delete_rows(name), "--yes")
        self.assert_rows(name)

    def restore_cluster(self, name):
        self.run("restore", "--to", self.delete_rows(name), "--confirm", self.cluster.name)
        self.assert_rows(name)

    def declare_roles(self, **roles):
        declared = yaml.safe_load(self.home.databases.read_text())
        declared["roles"] = declared.get("roles", {}) | roles
        self.home.databases.write_text(yaml.safe_dump(declared, sort_keys=False))

    def play_table(self, name):
        """Play the four commonest jobs on a new database."""
        self.seconds = {}
        self.change_setting()
        self.restart_pooler()
        self.add_database(name)
        if "backup1" in self.absent:
            said = self.run("restore", "--base", name, "--to", "dernier", "--yes", code=2)
            assert "besoin de son dépôt" in said, said
        else:
            self.restore_database(name)
        self.tables[name] = dict(self.seconds)

    def assert_level(self):
        status, plan = self.status(), json.loads(self.run("plan", "--json"))
        assert (status["problems"], status["absent_nodes"]) == ([], [])
        assert (plan["actions"], plan["drift"]) == ([], [])
        assert self.values("SHOW work_mem") == {f"{self.work_mem}MB"}
        assert self.values("SELECT rolname FROM pg_roles WHERE rolname ~ 'refuses_par'") == {""}

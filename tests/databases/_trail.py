"""A primary and a standby that log and audit as a cluster's do, and a folder to ask about them.

No cluster runs: the volumes have a cluster's names, and a test runs each check of the monitor.
"""

import secrets
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime

import yaml

from citadelle import pki
from citadelle.base.workspace import ROOT, Home
from citadelle.clients import engine
from citadelle.clients.oneoff import confined
from citadelle.clients.oneoff.confined import UNLISTED, Bind, Confined, Tmpfs, Volume
from citadelle.clients.oneoff.jobs import PROGRAMS_FOLDER
from citadelle.deploy import compose, render
from citadelle.model import env
from citadelle.model.catalog.declarations import Database
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import UID, Role
from tests import operator, standalone
from tests.databases._server import OWNER, Server, until

BASE, READER = "dpi", "dr_martin"
PATRONI = yaml.safe_load((ROOT / "tests/unit/golden/pg1/patroni.yml").read_text(encoding="utf-8"))
PARAMETERS = {
    name: value
    for name, value in PATRONI["postgresql"]["parameters"].items()
    if name.startswith(("log", "pgaudit."))
} | {"shared_preload_libraries": "pgaudit,announce", "pgaudit.log": "ddl,role,function"}
CHECK = """
import pathlib, sys
from psycopg.rows import dict_row
from monitor import node, trail_record

def connect(database="postgres"):
    options = {"application_name": node.NAME, "options": node.OPTIONS, "row_factory": dict_row}
    place = {"host": "/run/postgresql", "port": sys.argv[1], "dbname": database}
    return node.Connection.connect(autocommit=True, **place, **options)

trail_record.TrailRecord(connect, pathlib.Path(sys.argv[2])).turn(["pg1", "pg2"], [])
"""


class Node(Server):
    """One PostgreSQL, whose log is in the volume of a node."""

    def __init__(self, container, node, port):
        super().__init__(container, port)
        self.log = f"/logs/log-{node}"

    def start(self, classes=PARAMETERS["pgaudit.log"]):
        """Start PostgreSQL with its parameters on the command line, as launch.py does."""
        parameters = PARAMETERS | {"log_directory": self.log, "pgaudit.log": classes}
        super().start(" ".join(f"-c {name}={value}" for name, value in parameters.items()))

    def check(self):
        """Run one check of a monitor that has just started."""
        port = str(self.settings.pg_port)
        engine.execute(self.name, "/opt/patroni/bin/python3", "-c", CHECK, port, self.log)

    def run(self, text, user=OWNER, database=BASE):
        """Run SQL in a session of this role."""
        argv = ["psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", f"--port={self.settings.pg_port}"]
        argv += [f"--username={user}", f"--dbname={database}"]
        return engine.execute(self.name, *argv, stdin=text.encode())


@dataclass
class Scene:
    """The folder and its two servers."""

    cluster: Cluster
    primary: Node
    standby: Node

    def audit(self, *tables, rights="SELECT", database=BASE):
        """Apply the audited tables, as `invoke up` does."""
        declared = Database(database, OWNER, audited=tuple((table, rights) for table in tables))
        settings = self.cluster.settings
        sql = render.template("postgresql/base.sql.j2", s=settings, d=declared, settings="")
        self.primary.sql(f"{sql}\nGRANT CONNECT ON DATABASE {database} TO PUBLIC;", database)

    def replicate(self):
        """Wait until the standby has replayed everything."""
        position = self.primary.sql("SELECT pg_current_wal_lsn()", "postgres")
        replayed = f"SELECT pg_last_wal_replay_lsn() >= '{position}'"
        until(lambda: self.standby.sql(replayed, "postgres") == "t")

    def check(self):
        """Have both monitors check their node, and return the time."""
        self.replicate()
        self.primary.check()
        self.standby.check()
        return now()

    def trace(self, *options, **variables):
        """Run `invoke trace`."""
        done = operator.invoke(self.cluster.home, "trace", *options, **variables)
        assert done.returncode in (0, 1), done.stderr
        assert "Traceback" not in done.stderr, done.stderr
        return done


def now():
    """Return the time, as an option."""
    return datetime.now(UTC).isoformat()


@contextmanager
def scene(image, folder, standby_log_size=""):
    """Yield a Scene. With a size, the standby's log is on a disk that small."""
    home = Home(folder)
    env.create(home, {"CLUSTER_NAME": f"trail-{secrets.token_hex(3)}"})
    env.create_inventory(home, {})
    cluster = Cluster.load(home)
    pki.ensure(cluster)
    with ExitStack() as stack:
        # PostgreSQL's image has what the search needs.
        engine.cli.docker("tag", image, compose.image(cluster, "log"))
        stack.callback(engine.cli.docker, "rmi", "--no-prune", compose.image(cluster, "log"))
        mounts = [_volume(stack, cluster, name, standby_log_size) for name in _volumes(cluster)]
        root = Confined(image, user="0", rights=["CHOWN"], mounts=mounts, labels=UNLISTED)
        root.run("chown", "postgres:", *(one.place for one in mounts))
        for package in ("monitor", "log"):
            place = f"{PROGRAMS_FOLDER}/{package}"
            mounts.append(Bind(str(ROOT / "docker" / package), place, read_only=True))
        mounts.append(Tmpfs("/run/patroni", UID[Role.LOG]))
        name = stack.enter_context(standalone.postgresql(image, more_mounts=mounts))
        found = Scene(cluster, Node(name, "pg1", 5433), Node(name, "pg2", 5434))
        _start(found)
        yield found


def _volumes(cluster):
    return [f"{kind}-{node}" for kind in ("log", "journal") for node in cluster.pg]


def _volume(stack, cluster, name, standby_log_size):
    options = engine.cli.labels(confined.labels(cluster))
    if name == "log-pg2" and standby_log_size:
        options += ["--opt=type=tmpfs", "--opt=device=tmpfs", f"--opt=o=size={standby_log_size}"]
    volume = f"{cluster.name}_{name}"
    engine.cli.docker("volume", "create", *options, volume)
    stack.callback(engine.cli.docker, "volume", "rm", volume)
    return Volume(volume, f"/logs/{name}")


def _start(found):
    primary, settings = found.primary, found.cluster.settings
    primary.create()
    primary.check()
    roles = ("citadelle_audit", settings.pgbouncer_auth_user, settings.monitoring_user)
    primary.sql("".join(f"CREATE ROLE {role};" for role in roles), "postgres")
    primary.sql(f"CREATE ROLE {READER} LOGIN IN ROLE pg_read_all_data;", "postgres")
    primary.sql(f"CREATE DATABASE {BASE} STRATEGY file_copy;", "postgres")
    found.standby.sh("pg_basebackup -D $PGDATA -p 5433 -c fast -N -R")
    found.standby.start()
    found.audit()
    found.check()

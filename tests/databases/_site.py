"""A helper that edits databases.yml as an operator does and connects as the applications do."""

import psycopg

from citadelle.clients import connect, postgres
from citadelle.clients.patroni import Patroni
from citadelle.databases import accounts, declared
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.parsing import quoting
from tests.operator import invoke

SUFFIXES = {"pooled": "", "pooled_ro": "_ro", "pooled_session": "_session"}


class Site:
    """A cluster and its files; ``cluster`` is reloaded each time that they are applied."""

    def __init__(self, home):
        self.home, self.cluster, self.passwords = home, Cluster.load(home), {}
        self.before = declared.observe(self.cluster.topology, self.leader)

    @property
    def leader(self):
        """The current primary."""
        return Patroni(self.cluster).require_leader()

    def task(self, *words, code=0, stdin=""):
        """Run a task, and return all that it printed, on one line."""
        done = invoke(self.home, *words, stdin=stdin, seconds=1800)
        print(done.stdout, done.stderr)
        assert done.returncode == code, done.stdout + done.stderr
        assert "Traceback" not in done.stderr
        return " ".join((done.stdout + done.stderr).split())

    def write(self, text):
        """Replace databases.yml."""
        self.home.databases.write_text(text, encoding="utf-8")

    def apply(self, text):
        """Replace databases.yml, and run `up`."""
        self.write(text)
        said = self.task("up", "--yes")
        self.cluster = Cluster.load(self.home)
        return said

    def sql(self, text, database="postgres"):
        """Run SQL as the superuser."""
        return postgres.run_sql(self.cluster.topology, self.leader, text, database=database).strip()

    def parameters(self, database, role, service="rw"):
        """Return libpq's parameters for a role, which gets its password at its first use."""
        if role not in self.passwords:
            self.passwords[role] = env.generate_secret()
            accounts.set_password(self.cluster.topology, self.leader, role, self.passwords[role])
        name = quoting.entry(database, SUFFIXES[service]) if service in SUFFIXES else database
        account = {"dbname": name, "user": role, "password": self.passwords[role]}
        return connect.parameters(self.cluster, service) | account | {"client_encoding": "UTF8"}

    def run(self, database, role, text, service="rw"):
        """Return the rows of a statement, if it has some."""
        with psycopg.connect(
            **self.parameters(database, role, service), autocommit=True
        ) as session:
            cursor = session.execute(text)
            return cursor.fetchall() if cursor.description else None

    def clear(self):
        """Leave the cluster as it was found."""
        self.apply("")
        self.home.databases.unlink()
        now = declared.observe(self.cluster.topology, self.leader)
        for name in now.databases.keys() - self.before.databases.keys():
            self.sql(f"DROP DATABASE {quoting.identifier(name)} WITH (FORCE);")
        roles = ", ".join(map(quoting.identifier, now.roles.keys() - self.before.roles.keys()))
        if roles:
            self.sql(f"DROP OWNED BY {roles};", self.cluster.settings.app_database)
            self.sql(f"DROP OWNED BY {roles}; DROP ROLE {roles};")
        self.task("up")

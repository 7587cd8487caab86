"""The source PostgreSQL of an import, running on a host address with its own clients."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import ROOT
from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import UID, Role
from tests.confined import Confined, labels
from tests.probes.network import bridge

DATABASE, SECRET = "admissions", "mot-de-passe-de-l-ancien-serveur"
# A double quote has a special meaning for psql.
PASSWORD = f'{SECRET}"'
PORT = 15432
START_SECONDS = 30
# Like a default installation, the server has a self-signed certificate. Its settings are the
# cluster's, so that an import declares none unless a test changes them.
START = """
umask 077
initdb --pgdata=/tmp/data --username=postgres --auth-local=trust --locale=C.UTF-8
echo 'hostssl all citadelle all scram-sha-256' >> /tmp/data/pg_hba.conf
echo "datestyle = 'iso, dmy'" >> /tmp/data/postgresql.conf
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ancien -days 2 -keyout /tmp/key -out /tmp/crt
exec postgres -D /tmp/data --wal_level=logical --listen_addresses="$0" --port="$1" --ssl=on \
  --unix_socket_directories=/tmp --ssl_cert_file=/tmp/crt --ssl_key_file=/tmp/key
"""
# This client stays connected, and writes every 20 ms.
CLERK = "INSERT INTO patients (nom) VALUES ('Dupont') RETURNING id \\watch i=0.02 c=1000000\n"


class Former:
    """The source server, reached through psql as its superuser."""

    def __init__(self, container: str, address: str) -> None:
        self._container = container
        self.address = address

    def _psql(self, database: str) -> tuple[str, ...]:
        place = ("--host=/tmp", f"--port={PORT}", "--username=postgres", f"--dbname={database}")
        return ("psql", *place, "--quiet", "--tuples-only", "--no-align", "--set=ON_ERROR_STOP=1")

    def sql(self, text: str, database: str = DATABASE) -> str:
        """Run SQL there and return its rows."""
        return engine.execute(self._container, *self._psql(database), stdin=text.encode()).strip()

    def missing(self) -> str | None:
        """Return why the server does not answer yet, or None."""
        try:
            self.sql("SELECT;", "postgres")
        except CitadelleError as error:
            return str(error)
        return None

    def prepare(self, database: str = DATABASE) -> None:
        """Prepare a database for an import, with the script that docs/migration.md names."""
        self.sql((ROOT / "docs/exemples/ancien_serveur.sql").read_text(encoding="utf-8"), database)
        self.sql(f"ALTER ROLE citadelle PASSWORD '{PASSWORD}';")

    def clean_up(self, database: str) -> None:
        """Undo `prepare`, with the script that docs/migration.md names."""
        script = ROOT / "docs/exemples/ancien_serveur_nettoyage.sql"
        self.sql(script.read_text(encoding="utf-8"), database)

    def schema(self) -> str:
        """Return the SQL of the database's objects, without psql's meta-commands."""
        options = ("--schema-only", "--no-owner", "--no-privileges", "--no-publications")
        place = ("--host=/tmp", f"--port={PORT}", "--username=postgres", DATABASE)
        said = engine.execute(self._container, "pg_dump", *options, *place)
        return "\n".join(line for line in said.splitlines() if not line.startswith("\\"))

    def dump(self, program: str, *options: str) -> bytes:
        """Return what pg_dump or pg_dumpall writes."""
        place = ("--host=/tmp", f"--port={PORT}", "--username=postgres")
        return subprocess.check_output(
            engine.cli.command("exec", self._container, program, *place, *options)
        )

    def admit(self) -> None:
        """Start an application that writes continuously."""
        line = " ".join(self._psql(DATABASE))
        script = f"PGAPPNAME=guichet exec {line} > /tmp/admitted <<'END'\n{CLERK}END\n"
        engine.cli.docker("exec", "--detach", self._container, "bash", "-c", script)
        wait_until(lambda: None if self._clients() else "pas là", "Le guichet", START_SECONDS)

    def close(self) -> None:
        """Stop that application."""
        self.sql(
            "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity "
            "WHERE application_name = 'guichet';"
        )

    def _clients(self) -> str:
        return self.sql("SELECT pid FROM pg_stat_activity WHERE application_name = 'guichet';")


@contextmanager
def running(cluster: Cluster) -> Iterator[Former]:
    """Start a source server with an empty database, and remove it afterwards."""
    topology = cluster.topology
    name = topology.container("former")
    address = topology.machine("former").address if topology.several else bridge()
    uid = UID[Role.TOOLS]
    options = ["--detach", f"--name={name}", *labels(cluster), f"--tmpfs=/tmp:mode=0700,uid={uid}"]
    image = topology.there(images.name(topology, "tools"), "former")
    Confined(image, "host", uid, options=options).run("bash", "-euc", START, address, str(PORT))
    try:
        former = Former(name, address)
        wait_until(former.missing, name, START_SECONDS)
        former.sql(f"CREATE DATABASE {DATABASE};", "postgres")
        yield former
    finally:
        engine.cli.docker("rm", "--force", name)

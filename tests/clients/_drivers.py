"""Run each driver's workload against one endpoint and collect the outcomes."""

from __future__ import annotations

import hashlib
import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import psycopg

from citadelle.clients import connect
from citadelle.clients.oneoff.confined import Bind
from citadelle.databases import driver_examples
from citadelle.model.cluster import Cluster
from citadelle.model.network.connection_strings import Target
from tests.clients._places import Place
from tests.confined import Confined

PROGRAMS = Path(__file__).with_name("drivers")
# This covers a whole workload, timeouts included, at three endpoints at once on two cores.
PROGRAM_SECONDS = 180
JARS = ":".join(
    f"/usr/share/java/{name}.jar" for name in ("postgresql", "HikariCP", "slf4j-api", "slf4j-nop")
)


@dataclass(frozen=True)
class Driver:
    """A driver, the form of the connection that it is given, and its workload's command."""

    name: str
    form: str
    argv: tuple[str, ...]

    def text(self, target: Target) -> str:
        """Return the code that `db.show --driver` gives, or else a connection string."""
        if self.form in ("django", "node-postgres"):
            return driver_examples.example(self.form, target).text
        return str(getattr(target, self.form))


# psycopg runs in the tests' interpreter, so it needs no image and also works offline.
PSYCOPG = Driver("psycopg", "libpq", (sys.executable, str(PROGRAMS / "with_psycopg.py")))
PACKAGED = (
    Driver("asyncpg", "url", ("python3", "with_asyncpg.py")),
    Driver("pgx", "pgx", ("/drivers/pgx",)),
    Driver("lib-pq", "url", ("/drivers/pq",)),
    Driver("sqlalchemy", "sqlalchemy", ("python3", "with_sqlalchemy.py")),
    Driver("django", "django", ("python3", "with_django.py")),
    Driver("jdbc", "jdbc", ("java", "-cp", f"{JARS}:/drivers", "Jdbc")),
    Driver("node-pg", "node-postgres", ("node", "node-pg.js")),
    Driver("pdo", "pdo", ("php", "pdo.php")),
)
# The newest pgx is another major version, which has its own rows in differences.yml.
NEWEST = (
    replace(PSYCOPG, argv=("python3", "with_psycopg.py")),
    *(replace(one, name="pgx5") if one.name == "pgx" else one for one in PACKAGED),
)


def work(cluster: Cluster, driver: Driver, place: Place, image: str) -> dict[str, str]:
    """Run a driver's workload at one endpoint, and return the result of each step."""
    ca = cluster.home.pki / "server" / "ca.crt"
    inside = "/ca.crt" if image else str(ca)
    with _schema(cluster, place) as schema:
        password = cluster.settings.app_password.reveal()
        text = driver.text(place.target(cluster, inside))
        orders = f"{password}\n{text}".encode()
        if image:
            with _readable_copy(ca) as copy:
                said = _container(image, cluster, copy).run(
                    *driver.argv, schema, stdin=orders, seconds=PROGRAM_SECONDS
                )
        else:
            said = _process(driver, schema, orders)
    results = [json.loads(line) for line in said.splitlines()]
    return {result["work"]: result["got"] for result in results}


@contextmanager
def _readable_copy(certificate: Path) -> Iterator[Path]:
    """Yield a copy that the container's user can read, whatever the operator's umask."""
    with tempfile.TemporaryDirectory() as folder:
        copy = Path(shutil.copy(certificate, folder))
        copy.chmod(0o644)
        yield copy


def _container(image: str, cluster: Cluster, ca: Path) -> Confined:
    """Return a container on the host's network, which reaches the published ports."""
    mount = f"--mount={Bind(str(ca), '/ca.crt', read_only=True)}"
    user = f"--env=APP_USER={cluster.settings.app_user}"
    options = (mount, user, "--tmpfs=/tmp", "--env=HOME=/tmp")
    return Confined(image, "host", "nobody", options=options)


def _process(driver: Driver, schema: str, orders: bytes) -> str:
    done = subprocess.run(
        [*driver.argv, schema],
        input=orders,
        capture_output=True,
        timeout=PROGRAM_SECONDS,
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout.decode()


@contextmanager
def _schema(cluster: Cluster, place: Place) -> Iterator[str]:
    """Create a schema for one workload, and drop it afterwards."""
    name = "clients_" + hashlib.sha256(repr(place).encode()).hexdigest()[:8]
    there = {"host": place.host, "port": place.ports[0]}
    parameters = connect.parameters(cluster, "rw") | there
    with psycopg.connect(**parameters, autocommit=True) as connection:
        connection.execute(f"DROP SCHEMA IF EXISTS {name} CASCADE")
        connection.execute(f"CREATE SCHEMA {name}")
        try:
            yield name
        finally:
            connection.execute(f"DROP SCHEMA {name} CASCADE")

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
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

import psycopg

from citadelle.clients import connect
from citadelle.clients.oneoff.confined import Bind
from citadelle.model.cluster import Cluster
from tests.clients import _readme
from tests.clients._readme import Place
from tests.confined import Confined

PROGRAMS = Path(__file__).with_name("drivers")
# This covers a whole workload, timeouts included, at three endpoints at once on two cores.
PROGRAM_SECONDS = 180
JARS = ":".join(
    f"/usr/share/java/{name}.jar" for name in ("postgresql", "HikariCP", "slf4j-api", "slf4j-nop")
)


@dataclass(frozen=True)
class Driver:
    """A driver, the marker of its example in docs/connexion.md, and its workload's command."""

    name: str
    text: str
    argv: tuple[str, ...]


# psycopg runs in the tests' interpreter, so it needs no image and also works offline.
PSYCOPG = Driver("psycopg", "postgresql://", (sys.executable, str(PROGRAMS / "with_psycopg.py")))
PACKAGED = (
    Driver("asyncpg", "postgresql://", ("python3", "with_asyncpg.py")),
    Driver("pgx", "postgresql://", ("/drivers/pgx",)),
    Driver("lib-pq", "postgresql://", ("/drivers/pq",)),
    Driver("sqlalchemy", "postgresql+psycopg://", ("python3", "with_sqlalchemy.py")),
    Driver("django", "python", ("python3", "with_django.py")),
    Driver("jdbc", "jdbc:", ("java", "-cp", f"{JARS}:/drivers", "Jdbc")),
    Driver("node-pg", "js", ("node", "node-pg.js")),
    Driver("pdo", "pgsql:", ("php", "pdo.php")),
)


def work(cluster: Cluster, driver: Driver, place: Place, image: str) -> dict[str, str]:
    """Run a driver's workload at one endpoint, and return the result of each step."""
    ca = cluster.home.pki / "server" / "ca.crt"
    inside = "/ca.crt" if image else quote(str(ca))  # psycopg's example is a URL
    with _schema(cluster, place) as schema:
        password = cluster.settings.app_password.reveal()
        text = _readme.adapt(_readme.example(driver.text), cluster, place, inside)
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

"""Start the layout of autobase and Pigsty, to which a benchmark compares the pooled entries.

There, HAProxy leads to a PgBouncer on PostgreSQL's own node, which uses a Unix socket. The cluster
admits no application on its socket, so this is a separate server from the same images, in memory,
without Citadelle's module or pgAudit, and with a certificate and a password of its own.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from citadelle.base import shell
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Confined, Tmpfs, labels
from citadelle.deploy import compose, render
from citadelle.lab.bench.measure import LIFE_SECONDS, TABLES_SECONDS, Client
from citadelle.model.cluster import Cluster
from citadelle.model.env import generate_secret
from citadelle.model.topology.roles import UID, Role

SERVER, POOLER = "bench-postgresql", "bench-pgbouncer"
# The two containers share a network namespace, and so its abstract sockets.
SOCKET = "@reference"
NAME = "reference"
# Each of these is on a tmpfs of its container.
CERTIFICATE, USERS, PASSFILE, CONFIGURATION = (
    f"/tmp/{NAME}.{suffix}"  # noqa: S108
    for suffix in ("pem", "txt", "pgpass", "ini")
)
START_SERVER = shell.load(__file__, "start_server.sh", socket=SOCKET, common_name=NAME)
AWAIT_POOLER = 'until pg_isready --quiet --dbname="$1"; do sleep 0.1; done'
BEGIN_CERTIFICATE = "-----BEGIN CERTIFICATE-----"


@dataclass(frozen=True)
class Reference:
    """The address of the reference's PgBouncer, and libpq's options for it, without an address."""

    address: str
    target: str


@contextmanager
def started(cluster: Cluster, client: Client) -> Iterator[Reference]:
    """Start PostgreSQL and its PgBouncer, give the client their credentials, then remove both."""
    s, password = cluster.settings, generate_secret()
    server, pooler = map(cluster.topology.container, (SERVER, POOLER))
    engine.containers.remove(pooler, server)
    try:
        _spawn(cluster, server, Role.PG, f"{cluster.name}_pg")
        _spawn(cluster, pooler, Role.PGBOUNCER, f"container:{server}")
        start = ("sh", "-euc", START_SERVER, "sh", s.pg_bin, str(s.pg_port))
        pem = engine.execute(server, *start, stdin=f"{password}\n".encode(), seconds=TABLES_SECONDS)
        paths = {"socket": SOCKET, "certificate": CERTIFICATE, "users": USERS}
        _write(pooler, CERTIFICATE, pem)
        _write(pooler, USERS, f'"postgres" "{password}"\n')
        _write(pooler, CONFIGURATION, render.template("bench/pgbouncer.ini.j2", s=s, **paths))
        engine.spawn(pooler, "/usr/sbin/pgbouncer", "--quiet", CONFIGURATION)
        _write(client.name, CERTIFICATE, pem[pem.index(BEGIN_CERTIFICATE) :])
        _write(client.name, PASSFILE, f"{NAME}:*:*:postgres:{password}\n")
        address = engine.containers.get(server).addresses[f"{cluster.name}_pg"]
        target = (
            f"host={NAME} port={s.pgbouncer_port} user=postgres dbname=postgres "
            f"sslmode=verify-full sslrootcert={CERTIFICATE} passfile={PASSFILE}"
        )
        ready = ("sh", "-c", AWAIT_POOLER, "sh", f"{target} hostaddr={address}")
        engine.execute(client.name, *ready, seconds=TABLES_SECONDS)
        yield Reference(address, target)
    finally:
        engine.containers.remove(pooler, server)


def _spawn(cluster: Cluster, name: str, role: Role, network: str) -> None:
    image = cluster.topology.there(compose.image(cluster, role.value), "tools")
    mounts = [Tmpfs(owner=UID[role], options="size=1g")]
    idle = Confined(image, network, UID[role], name=name, labels=labels(cluster), mounts=mounts)
    idle.spawn("sleep", str(LIFE_SECONDS))


def _write(container: str, path: str, text: str) -> None:
    engine.execute(container, "sh", "-c", f"umask 077; cat > {path}", stdin=text.encode())

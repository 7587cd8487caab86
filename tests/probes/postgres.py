"""Send a client's first packets to PostgreSQL, or open a superuser session in a container.

This module avoids the package's own constants (citadelle.lab), since the tests check the package.
"""

from __future__ import annotations

import struct
from typing import Any

from citadelle.clients import connect, engine
from citadelle.clients.postgres import run_sql
from citadelle.clients.ssh import tunnel
from citadelle.model.cluster import Cluster
from citadelle.model.parsing import passwords
from citadelle.model.topology import Topology

# PostgreSQL manual, 53.7 (message formats): length, then a code.
SSL_REQUEST = struct.pack("!II", 8, 80877103)
GSS_REQUEST = struct.pack("!II", 8, 80877104)
PROTOCOL = 196608  # version 3.0
# The password goes through standard input to a temporary file in the container, so that it appears
# neither in argv nor in the environment.
PSQL = """
umask 077; file=$(mktemp); trap 'rm -f "$file"' EXIT; cat > "$file"
PGPASSFILE="$file" psql --no-password --no-psqlrc --tuples-only --no-align --command "$2" "$1"
"""


def startup(user: str, database: str, options: str = "") -> bytes:
    """Return a StartupMessage of protocol 3.0: the first packet of a client without TLS."""
    more = f"options\0{options}\0" if options else ""
    names = f"user\0{user}\0database\0{database}\0{more}\0".encode()
    return struct.pack("!II", 8 + len(names), PROTOCOL) + names


def direct(cluster: Cluster, node: str) -> dict[str, Any]:
    """Return libpq's parameters for a direct connection to a node, bypassing HAProxy."""
    place = reaching(cluster.topology.inside(node, "pg"), cluster.settings.pg_port)
    return connect.parameters(cluster, "rw") | {"host": node} | place


def reaching(address: str, port: int) -> dict[str, str]:
    """Return libpq's parameters for an address, which is called from its machine if it has one."""
    return tunnel.libpq(engine.where(address), str(address), port)


def rows(topology: Topology, node: str, sql: str, *, database: str = "postgres") -> list[str]:
    """Run SQL as superuser on a node's socket, and return rows with ``|`` between columns."""
    return run_sql(topology, node, sql, database=database).splitlines()


def psql(topology: Topology, container: str, login: tuple[str, str], options: str, sql: str) -> str:
    """Run psql inside a container, logging in over the network with a user and a password.

    Raises:
        CitadelleError: with psql's message, when psql fails.
    """
    user, password = login
    name, line = topology.container(container), f"*:*:*:{user}:{passwords.pgpass(password)}\n"
    argv = ("sh", "-c", PSQL, "sh", f"{options} user={user} gssencmode=disable", sql)
    return engine.execute(name, *argv, stdin=line.encode()).strip()

"""How an application connects: both hosts, verify-full, its own account; nothing else."""

from __future__ import annotations

from typing import Any

import psycopg

from citadelle import pki
from citadelle.base.progress import wait_until
from citadelle.model.cluster import Cluster

# A new connection through two proxies takes milliseconds; during a failover, seconds.
CONNECT_SECONDS = 5
# Who only looks (`invoke status`) does not wait for a failover; libpq takes 2 s at least.
LOOK_SECONDS = 2
# A commit reaches the asynchronous replica in milliseconds at rest.
REPLICATION_SECONDS = 10
# A transaction that writes to the log and leaves no object: the database is the application's.
WRITE = "SELECT pg_current_xact_id()::text FROM pg_logical_emit_message(true, 'citadelle', '')"
# pg_xact_status() refuses the number of a transaction that a replica has not heard of yet.
SEEN = """
SELECT pg_xact_status(written) FROM (SELECT %s::xid8 AS written) AS asked
WHERE written < pg_snapshot_xmax(pg_current_snapshot())
"""


def parameters(cluster: Cluster, service: str) -> dict[str, Any]:
    """Return libpq's parameters for one service: ``rw``, ``ro``, ``pooled``...

    ... or one of the pooler's other databases, ``pooled_ro`` and ``pooled_session``.
    """
    s = cluster.settings
    pooled = service.startswith("pooled")
    entrance = "pooled" if pooled else service
    points = [e for e in cluster.topology.endpoints if e.service == entrance]
    return {
        "host": ",".join(e.host for e in points),
        "port": ",".join(str(e.port) for e in points),
        "dbname": s.app_database + (service.removeprefix("pooled") if pooled else ""),
        "user": s.app_user,
        "password": s.app_password.reveal(),
        "sslmode": "verify-full",
        "sslrootcert": str(pki.trust_file(cluster.home, "server")),
        "connect_timeout": CONNECT_SECONDS,
        "gssencmode": "disable",
        # Whatever the operator's account has for its own use: ~/.postgresql, PGOPTIONS.
        "sslcertmode": "disable",
        "options": "",
    }


def connection(cluster: Cluster, service: str) -> psycopg.Connection[Any]:
    """Open one connection in autocommit; psycopg.Error when it is refused."""
    return psycopg.connect(**parameters(cluster, service), autocommit=True)


def refused_by(cluster: Cluster, pooler: str) -> str | None:
    """Return what a pooler says to an application that it refuses; None when it does not."""
    point = cluster.topology.endpoint("pooled", pooler)
    place = {"host": point.host, "port": point.port, "connect_timeout": LOOK_SECONDS}
    try:
        psycopg.connect(**parameters(cluster, "pooled") | place).close()
    except psycopg.OperationalError as error:
        # Silence is no refusal: it may be paused, or the primary just changes.
        return str(error).partition("FATAL:")[2].strip() or None
    return None


def round_trip(cluster: Cluster) -> None:
    """Commit through one entrance of the application and see it through the others.

    With POOLING=strict, the application has no other entrances than the poolers'.
    """
    strict = cluster.settings.pooling == "strict"
    writer, *readers = ("pooled", "pooled_ro") if strict else ("rw", "pooled", "ro", "pooled_ro")
    written = write(cluster, writer)
    for service in readers:
        with connection(cluster, service) as reader:
            _await_commit(reader, written)


def write(cluster: Cluster, service: str) -> str:
    """Commit one transaction through a R/W entrance and return its number."""
    with connection(cluster, service) as rw:
        [(written,)] = rw.execute(WRITE).fetchall()
    return str(written)


def _await_commit(reader: psycopg.Connection[Any], written: str) -> None:
    """Look until the transaction is seen; a replica may be a moment late."""

    def missing() -> str | None:
        row = reader.execute(SEEN, [written]).fetchone()
        return None if row == ("committed",) else "absente"

    wait_until(missing, "Transaction validée, vue du réplica", REPLICATION_SECONDS, poll=0.1)

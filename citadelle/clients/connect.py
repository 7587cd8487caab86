"""Connect as an application does: to every endpoint, with verify-full and its own account."""

from __future__ import annotations

import select
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

import psycopg
from psycopg.pq import ExecStatus

from citadelle import pki
from citadelle.base import call_log, redaction
from citadelle.base.waiting import wait_until
from citadelle.model.cluster import Cluster
from citadelle.model.network import timeouts
from citadelle.model.topology import Endpoint

# A new connection through two proxies takes milliseconds; during a failover, seconds. A check
# waits longer than an application, which would simply try again.
CONNECT_SECONDS = 5
# Read-only probes (`invoke status`) do not wait for a failover. libpq's minimum is 2 s.
PROBE_SECONDS = 2
# A commit reaches the asynchronous replica in milliseconds at rest.
REPLICATION_SECONDS = 10
# This transaction writes WAL but creates no object, as the database is the application's.
WRITE = "SELECT pg_current_xact_id()::text FROM pg_logical_emit_message(true, 'citadelle', '')"
# A read-only session accepts that one too; with this one, it gets no row.
TRUE_WRITE = f"{WRITE} WHERE current_setting('transaction_read_only') = 'off'"
# pg_xact_status() rejects a transaction ID that the replica has not seen yet.
COMMIT_STATUS = """
SELECT pg_xact_status(written) FROM (SELECT %s::xid8 AS written) AS asked
WHERE written < pg_snapshot_xmax(pg_current_snapshot())
"""


@dataclass(frozen=True)
class Failure:
    """Why a client failed; ``from_server`` means that PostgreSQL or PgBouncer said so."""

    text: str
    from_server: bool = False

    def __str__(self) -> str:
        return self.text


def parameters(cluster: Cluster, service: str) -> dict[str, Any]:
    """Return libpq's connection parameters for one service.

    The services are ``rw``, ``ro``, ``pooled``, ``pooled_ro`` and ``pooled_session``.
    """
    s = cluster.settings
    pooled = service.startswith("pooled")
    endpoint = "pooled" if pooled else service
    points = cluster.topology.client_endpoints(endpoint)
    points = [e for e in points if cluster.topology.is_present(e.node)] or points
    return {
        "host": ",".join(e.host for e in points),
        "port": ",".join(str(e.port) for e in points),
        "dbname": s.app_database + (service.removeprefix("pooled") if pooled else ""),
        "user": s.app_user,
        "password": s.app_password.reveal(),
        "sslmode": "verify-full",
        "sslrootcert": str(pki.trust_file(cluster.home, "server")),
        **timeouts.of_clients(s).libpq,
        "connect_timeout": CONNECT_SECONDS,
        "gssencmode": "disable",
        # Ignore the operator's personal settings in ~/.postgresql and PGOPTIONS.
        "sslcertmode": "disable",
        "options": "",
    }


def application_parameters(cluster: Cluster, service: str) -> dict[str, Any]:
    """Return the same with exactly an application's time-outs, for a load that measures them."""
    return parameters(cluster, service) | timeouts.of_clients(cluster.settings).libpq


def connection(cluster: Cluster, service: str) -> psycopg.Connection[Any]:
    """Open a connection in autocommit mode, or raise psycopg.Error."""
    return open_logged(parameters(cluster, service))


def open_logged(parameters: Mapping[str, Any]) -> psycopg.Connection[Any]:
    """Open a connection in autocommit mode, whose login and statements go to the log."""
    with call_log.call("SQL", f"connexion à {parameters['host']} port {parameters['port']}"):
        return psycopg.connect(**parameters, autocommit=True, cursor_factory=_LoggedCursor)


class _LoggedCursor(psycopg.Cursor[Any]):
    def execute(self, query: Any, *arguments: Any, **options: Any) -> Self:  # noqa: ANN401  # psycopg's
        with call_log.call("SQL", call_log.sql_verb(str(query))):
            return super().execute(query, *arguments, **options)


def pooler_refusal(cluster: Cluster, pooler: str) -> str | None:
    """Return the error with which a pooler rejects the application, or None."""
    point = cluster.topology.endpoint("pooled", pooler)
    address = {"host": point.host, "port": point.port, "connect_timeout": PROBE_SECONDS}
    try:
        open_logged(parameters(cluster, "pooled") | address).close()
    except psycopg.OperationalError as error:
        # A timeout is not a refusal: the pooler may be paused, or a failover may be under way.
        return str(error).partition("FATAL:")[2].strip() or None
    return None


def attempt(
    cluster: Cluster, service: str, *, at: Endpoint | None = None, query: str | None = None
) -> Failure | None:
    """Log in, then write (or read, on a replica's endpoint), within a few seconds.

    ``at`` is one of the service's endpoints, to try it alone. An empty ``query`` only logs in.
    """
    place = {"host": at.host, "port": at.port} if at else {}
    query = ("SELECT 1" if service.endswith("ro") else TRUE_WRITE) if query is None else query
    try:
        link = open_logged(parameters(cluster, service) | place)
    except psycopg.Error as error:
        reason = str(error).rpartition("FATAL:")[2] if "FATAL:" in str(error) else ""
        first = (reason or str(error).rpartition("failed: ")[2]).strip().partition("\n")[0]
        return Failure(first, from_server=bool(reason))
    with call_log.call("SQL", call_log.sql_verb(query)) as logged:
        failure = _run_once(link, query)
        if failure:
            logged.outcome = f"échec {redaction.with_causes('', failure.text)}"
    return failure


def _run_once(link: psycopg.Connection[Any], query: str) -> Failure | None:
    """Run a query, unless it is empty, then close the connection."""
    # A paused pooler would keep the query waiting, and only the asynchronous calls can give up.
    raw, deadline = link.pgconn, time.monotonic() + CONNECT_SECONDS
    try:
        if query:
            raw.send_query(query.encode())
        while raw.is_busy():
            if not select.select([raw.socket], [], [], max(deadline - time.monotonic(), 0))[0]:
                return Failure(f"pas de réponse en {CONNECT_SECONDS} s")
            raw.consume_input()
        if (result := raw.get_result()) and result.status == ExecStatus.FATAL_ERROR:
            text = result.get_error_message().partition("\n")[0].partition(":  ")[2]
            return Failure(text or "connexion coupée", from_server=bool(text))
        if result and not result.ntuples and query == TRUE_WRITE:
            return Failure("session en lecture seule", from_server=True)
    except psycopg.Error:
        return Failure("connexion coupée")
    finally:
        link.close()
    return None


def monitoring_round_trip(cluster: Cluster) -> None:
    """Commit through HAProxy and see the commit on a replica, without any application's account."""
    s = cluster.settings
    account = {"user": s.monitoring_user, "password": s.monitoring_password.reveal()}
    rw, ro = (parameters(cluster, one) | account | {"dbname": "postgres"} for one in ("rw", "ro"))
    with open_logged(rw) as writer:
        [(written,)] = writer.execute(WRITE).fetchall()
    if _has_replica(cluster):
        with open_logged(ro) as reader:
            _await_commit(reader, written)


def _has_replica(cluster: Cluster) -> bool:
    return len(cluster.topology.present(cluster.pg)) > 1


def round_trip(cluster: Cluster) -> None:
    """Commit through one application endpoint and wait to see the commit through the others.

    With POOLING=strict, the application can use only the poolers' endpoints.
    """
    strict = cluster.settings.pooling == "strict"
    writer, *readers = ("pooled", "pooled_ro") if strict else ("rw", "pooled", "ro", "pooled_ro")
    written = write(cluster, writer)
    for service in readers:
        if service.endswith("ro") and not _has_replica(cluster):
            continue
        with connection(cluster, service) as reader:
            _await_commit(reader, written)


def write(cluster: Cluster, service: str) -> str:
    """Commit one transaction through a read-write endpoint and return its ID."""
    with connection(cluster, service) as rw:
        [(written,)] = rw.execute(WRITE).fetchall()
    return str(written)


def _await_commit(reader: psycopg.Connection[Any], written: str) -> None:
    """Poll until the transaction is visible, since a replica may lag briefly."""

    def missing() -> str | None:
        row = reader.execute(COMMIT_STATUS, [written]).fetchone()
        return None if row == ("committed",) else "absente"

    wait_until(missing, "Transaction validée, vue du réplica", REPLICATION_SECONDS, poll=0.1)

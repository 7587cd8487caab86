"""Try the endpoints as a client, and tell the application's own trouble from the cluster's."""

from __future__ import annotations

import re
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import printable
from citadelle.clients import connect, postgres
from citadelle.databases import access, accounts
from citadelle.model.cluster import Cluster
from citadelle.model.finding import Code, Finding
from citadelle.model.parsing.quoting import ENTRIES, entry
from citadelle.model.topology import Endpoint
from citadelle.observe import drift

QUERY_SECONDS = 6
TLS = re.compile("SSL|certificate")
RENEW = "« invoke certs.check », puis « invoke certs.renew »"
# PostgreSQL gives these errors to every application alike, or because of the cluster's files.
GENERAL = re.compile(
    "the database system|too many clients|remaining connection slots|pg_hba|password authentication"
    "|administrator command|recovery"
)


@dataclass(frozen=True)
class Trouble:
    """A reason, in French, why APP_USER cannot serve as a probe of the cluster."""

    reason: str
    # Whether PostgreSQL refuses the login, although the database is not closed.
    login_refused: bool = False


def application_trouble(cluster: Cluster, leader: str) -> Trouble | None:
    """Return the application's own trouble, or None if nothing shows any."""
    topology, s = cluster.topology, cluster.settings
    with ignoring(CitadelleError):  # a primary that does not answer is the cluster's trouble
        output = postgres.run_sql(topology, leader, access.query(s), seconds=QUERY_SECONDS)
        if reason := access.application_refusal(s, access.parse(s, output)):
            return Trouble(reason)
        if not accounts.has_declared_password(topology, leader, QUERY_SECONDS):
            reason = f"PostgreSQL a pour {s.app_user} un autre mot de passe que celui de .env"
            return Trouble(reason, login_refused=True)
    entries = {f"base {entry(s.app_database, suffix)}" for suffix in ENTRIES}
    for one in drift.runtime(topology, topology.pgbouncer).drift:
        if one.attribute in entries:
            return Trouble(f"{one.title} : {one.found}")
    for service in ("rw", "ro") if s.pooling != "strict" else ():
        error = connect.attempt(cluster, service)
        if error and error.from_server and not GENERAL.search(error.text):
            reason = f"PostgreSQL refuse {s.app_user} dans « {s.app_database} » : {error}"
            return Trouble(printable(reason), login_refused=True)
    return None


def closed_entries(cluster: Cluster, leader: str, paused: Collection[str]) -> list[Finding]:
    """Enter by each endpoint with verify-full, and return why some let no client in.

    A refusal that concerns APP_USER alone does not count. The ``paused`` poolers get no query.
    """
    points = [
        point for point in cluster.topology.endpoints if point.service in ("rw", "ro", "pooled")
    ]

    def attempt(point: Endpoint) -> connect.Failure | None:
        # Only a query shows that a pooler still reaches PostgreSQL.
        query = "SELECT 1" if point.service == "pooled" and point.node not in paused else ""
        failure = connect.attempt(cluster, point.service, at=point, query=query)
        if failure:
            # A single failure may be transient, so an endpoint is closed only if it fails twice.
            failure = connect.attempt(cluster, point.service, at=point, query=query)
        return failure

    with ThreadPoolExecutor(len(points)) as pool:
        failed = {at: why for at, why in zip(points, pool.map(attempt, points), strict=True) if why}
    # The operator may keep the application, or this workstation, off the direct endpoints.
    failed = {
        at: why for at, why in failed.items() if at.service == "pooled" or "pg_hba" not in why.text
    }
    if failed and application_trouble(cluster, leader):
        failed = {at: why for at, why in failed.items() if TLS.search(why.text)}
    return [
        Finding(
            Code.CLOSED_ENTRY,
            printable(f"{at.node} : un client n'entre pas par {at.host}:{at.port} ({why})"),
            at.node,
            remedy=RENEW if "certificate" in why.text else f"« invoke logs --node {at.node} »",
        )
        for at, why in failed.items()
    ]


def what_clients_get(cluster: Cluster) -> str:
    """Try a write and a read as the application, and return the results in French."""
    settings = cluster.settings
    ways = {"pooled": "écriture par PgBouncer", "pooled_ro": "lecture par PgBouncer"}
    if settings.pooling != "strict":
        ways |= {
            "rw": f"écriture par {settings.haproxy_rw_port}",
            "ro": f"lecture par {settings.haproxy_ro_port}",
        }
    with ThreadPoolExecutor(len(ways)) as pool:
        errors = pool.map(lambda service: connect.attempt(cluster, service), ways)
    results = (
        f"{label} : échec ({error})" if error else f"{label} : passe"
        for label, error in zip(ways.values(), errors, strict=True)
    )
    return printable(f"Essai à l'instant, comme {settings.app_user} : {' ; '.join(results)}.")

"""Test which requests the REST guard (8008) allows to each certificate of the ``rest`` plane.

TLS refusals are tested in tests/security/test_certificates.py, and a certificate without the right
password in tests/security/test_rest_endpoints.py.
"""

from __future__ import annotations

import httpx
import pytest

from citadelle.clients import https
from citadelle.model.cluster import Cluster
from citadelle.model.topology.certificate_specs import watch_client
from tests.probes import rest, tls
from tests.target import HAPROXY, PG, WATCH

PEER = PG[1]
NO_WATCHER = pytest.param("", marks=pytest.mark.skip(reason="aucun nœud de supervision"))
WATCHERS = [watch_client(node) for node in WATCH] or [NO_WATCHER]


class Guard:
    """The guard of one pod."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    def ask(self, name: str, order: str) -> httpx.Response:
        """Send a request (``GET /path``) with a certificate, and an empty body if one is needed."""
        body: object = {} if order.startswith(("POST", "PATCH", "PUT")) else None
        return rest.ask(self.cluster, name, order, body=body)

    def denies(self, name: str, order: str) -> bool:
        """Tell whether the guard itself refuses."""
        return rest.denied(self.ask(name, order))


@pytest.fixture
def guard(cluster: Cluster) -> Guard:
    """The first pod's guard."""
    return Guard(cluster)


HEALTH = ["/primary", "/replica", "/health", "/liveness", "/readiness"]
# Patroni answers a health check with one of these statuses.
VERDICTS = (httpx.codes.OK, httpx.codes.SERVICE_UNAVAILABLE)
READS = ["/config", "/cluster", "/patroni", "/history", "/metrics", "/", "//config", "/%63onfig"]
CHANGES = [
    "POST /restart",
    "POST /reload",
    "POST /reinitialize",
    "POST /switchover",
    "POST /failover",
    "PATCH /config",
    "PUT /config",
    "DELETE /switchover",
    "DELETE /restart",
]
# The cluster does not use these endpoints.
CLOSED = ["POST /mpp", "GET /mpp", "POST /citus", "POST /sigterm"]


@pytest.mark.parametrize("path", HEALTH)
@pytest.mark.parametrize("method", ["GET", "OPTIONS"])
@pytest.mark.parametrize("name", HAPROXY)
def test_load_balancer_checks_health(guard: Guard, name: str, method: str, path: str) -> None:
    assert guard.ask(name, f"{method} {path}").status_code in VERDICTS


@pytest.mark.parametrize("path", READS)
def test_load_balancer_reads_nothing_else(guard: Guard, path: str) -> None:
    """A stolen HAProxy key does not show parameters, addresses or history."""
    assert guard.denies(HAPROXY[0], f"GET {path}")


@pytest.mark.parametrize("order", [*CHANGES, *CLOSED, "POST /primary", "POST /failsafe"])
def test_load_balancer_changes_nothing(guard: Guard, order: str) -> None:
    """A stolen HAProxy key must not restart, switch over or reconfigure anything."""
    assert guard.denies(HAPROXY[0], order)


@pytest.mark.parametrize("path", ["/patroni", "/cluster", "/config", "/health"])
def test_member_reads(guard: Guard, path: str) -> None:
    """Members ask each other for their state before an election."""
    assert guard.ask(f"patroni.{PEER}", f"GET {path}").status_code in VERDICTS


@pytest.mark.parametrize("order", [*CHANGES, *CLOSED])
def test_member_changes_nothing(guard: Guard, order: str) -> None:
    """A compromised node must not control the others."""
    assert guard.denies(f"patroni.{PEER}", order)


@pytest.mark.parametrize("order", ["GET /primary", "GET /patroni", "PATCH /config"])
def test_gateway_certificate_opens_no_guard(guard: Guard, order: str) -> None:
    """A gateway's certificate has the right authority, but is meant only for its own Patroni."""
    assert guard.denies(f"gateway.{PEER}", order)


@pytest.mark.parametrize("name", WATCHERS)
def test_monitoring_reads_the_metrics(guard: Guard, name: str) -> None:
    assert guard.ask(name, "GET /metrics").status_code == httpx.codes.OK


@pytest.mark.parametrize(
    "order", [*(f"GET {path}" for path in READS if path != "/metrics"), *CHANGES, *CLOSED]
)
@pytest.mark.parametrize("name", WATCHERS)
def test_monitoring_reads_nothing_else(guard: Guard, name: str, order: str) -> None:
    """A compromised monitoring node must learn no more than its own page shows."""
    assert guard.denies(name, order)


@pytest.mark.parametrize("order", CLOSED)
def test_unused_endpoints_are_closed_even_to_the_operator(guard: Guard, order: str) -> None:
    assert guard.denies("operator", order)


@pytest.mark.parametrize("method", ["POST_mpp", "POST_failsafe", "GET_config", "BREW"])
@pytest.mark.parametrize("name", ["operator", HAPROXY[0]])
def test_unknown_method_reaches_no_function(cluster: Cluster, name: str, method: str) -> None:
    """Patroni calls `do_` plus the method name, so POST_mpp would run /mpp on any path."""
    request = f"{method} /health HTTP/1.1\r\nHost: {PEER}\r\nContent-Length: 0\r\n\r\n"
    place = cluster.topology.inside(PEER, "pg"), cluster.settings.patroni_rest_port
    answer = tls.answer(*place, request.encode(), https.context(cluster.home, "rest", name), PEER)
    assert answer.startswith(b"HTTP/1.1 403")

"""Test that every refusal is logged with its source address, so that an attack can be traced.

Refused certificates are tested in test_logged.py.
"""

from __future__ import annotations

from datetime import UTC, datetime

import httpx
import pytest

from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.probes import admin, logs, postgres, rest, tls, workstation
from tests.probes.sqlstate import ENTERED
from tests.security import _logins, _tunnel
from tests.security._logins import LISTENERS, Listener
from tests.target import ETCD, HAPROXY, PG, PGBOUNCER

WRONG = "wrong-password-of-a-test"
DIRECT = {service: next(d for d in LISTENERS if d.service == service) for service in ("rw", "ro")}
POD = Listener("pod", PG[0], ("app",))
# HAProxy logs this termination state when one of its rules refuses a request (configuration manual,
# 8.5).
BY_RULE = "PR"


def _possible_nodes(topology: Topology, listener: Listener, leader: str) -> list[str]:
    """Return the PostgreSQL nodes that may have answered: 5001 leads to any replica."""
    judge = {"rw": [leader], "pod": [listener.node]}
    return judge.get(listener.service) or [node for node in PG if node != leader]


@pytest.mark.parametrize("listener", [*DIRECT.values(), POD], ids=lambda listener: listener.service)
def test_postgresql_wrong_password(cluster: Cluster, leader: str, listener: Listener) -> None:
    """PostgreSQL logs the user and the client's address, rather than the load balancer's."""
    since = datetime.now(UTC)
    user, _ = _logins.login(cluster.settings, "monitoring")
    assert _logins.try_login(cluster, listener, user, WRONG).code != ENTERED
    words = f'FATAL:  password authentication failed for user "{user}"'
    source = f" {_logins.source(cluster, listener)} "
    logs.wait(
        cluster.topology, _possible_nodes(cluster.topology, listener, leader), since, words, source
    )


@pytest.mark.parametrize("listener", [*DIRECT.values(), POD], ids=lambda listener: listener.service)
@pytest.mark.parametrize("account", ["postgres", "replicator"])
def test_postgresql_rejected_role(
    cluster: Cluster, leader: str, listener: Listener, account: str
) -> None:
    """PostgreSQL logs the user and address that pg_hba.conf rejects."""
    since = datetime.now(UTC)
    user, password = _logins.login(cluster.settings, account)
    assert _logins.try_login(cluster, listener, user, password).code != ENTERED
    source = _logins.source(cluster, listener)
    words = f'pg_hba.conf rejects connection for host "{source}", user "{user}"'
    logs.wait(cluster.topology, _possible_nodes(cluster.topology, listener, leader), since, words)


def test_postgresql_claimed_address(cluster: Cluster) -> None:
    """PostgreSQL logs the address that the tunnel announced, even if it was forged."""
    since = datetime.now(UTC)
    claimed = "203.0.113.7"
    _tunnel.attempt(cluster, PG[0], claimed, "postgres", dbname="postgres")
    logs.wait(cluster.topology, [PG[0]], since, f'rejects connection for host "{claimed}"')


def test_gateway_forged_loopback(cluster: Cluster) -> None:
    """The gateway logs both the forged loopback address and the real source."""
    since = datetime.now(UTC)
    _tunnel.attempt(cluster, PG[0], "127.0.0.1", "postgres", dbname="postgres")
    logs.wait(cluster.topology, [f"{PG[0]}-gw"], since, "127.0.0.1:", " inside/1: ")
    source = f"{cluster.topology.gateway_address('pg')}:"
    logs.wait(cluster.topology, [f"{PG[0]}-gw"], since, source, " tunnel~ ")


@pytest.mark.parametrize(
    ("service", "account", "password", "words"),
    [
        ("pooled", "monitoring", WRONG, "SASL authentication failed"),
        ("pooled_ro", "monitoring", WRONG, "SASL authentication failed"),
        ("console", "pgbouncer_admin", WRONG, "SASL authentication failed"),
        ("pooled", "postgres", None, "no such user"),
        ("pooled", "pgbouncer_admin", None, "login rejected"),
        ("console", "app", None, "not allowed|no such user|login rejected|bouncer config error"),
    ],
)
def test_pgbouncer(
    cluster: Cluster, service: str, account: str, password: str | None, words: str
) -> None:
    """PgBouncer logs a wrong password, a forbidden user and a refused console login."""
    since = datetime.now(UTC)
    user, right = _logins.login(cluster.settings, account)
    listener = Listener(service, PGBOUNCER[0], ())
    answer = _logins.try_login(cluster, listener, user, password or right)
    assert answer.words in words.split("|")
    source = f"@{_logins.source(cluster, listener)}:"
    logs.wait(cluster.topology, [PGBOUNCER[0]], since, source, f"pooler error: {answer.words}")


@pytest.mark.parametrize(
    ("certificate", "order", "status"),
    [
        ("operator", "PATCH /config", httpx.codes.UNAUTHORIZED),
        ("operator", "POST /restart", httpx.codes.UNAUTHORIZED),
        ("operator", "POST /mpp", httpx.codes.FORBIDDEN),
        (HAPROXY[0], "GET /config", httpx.codes.FORBIDDEN),
        (f"patroni.{PG[1]}", "POST /reload", httpx.codes.FORBIDDEN),
    ],
)
def test_rest_guard(cluster: Cluster, certificate: str, order: str, status: int) -> None:
    """The gateway logs Patroni's refusals (401) and its own (403) with the caller's address.

    Patroni cannot do so, because it sees only the gateway on loopback.
    """
    since = datetime.now(UTC)
    body = None if order.startswith("GET") else "probe"
    answer = rest.ask(cluster, certificate, order, body=body)
    assert answer.status_code == status
    source = f"{cluster.topology.gateway_address('pg')}:"
    line = f'"{order} HTTP/1.1"'
    logs.wait(cluster.topology, [f"{PG[0]}-gw"], since, source, f" {status.real} ", line)


@pytest.mark.parametrize(("method", "status"), [("GET", 401), ("POST", 405)])
@pytest.mark.parametrize("balancer", HAPROXY)
def test_admin_page(cluster: Cluster, balancer: str, method: str, status: int) -> None:
    """HAProxy logs a wrong password, and a forbidden method sent with the right one."""
    since = datetime.now(UTC)
    user, right = _logins.login(cluster.settings, "haproxy_admin")
    password = right if status == httpx.codes.METHOD_NOT_ALLOWED else WRONG
    answer = admin.ask(cluster, balancer, method, auth=(user, password))
    assert answer.status_code == status
    source = f"{workstation.address(cluster, balancer)}:"
    logs.wait(cluster.topology, [balancer], since, source, f" {status} ", f'"{method} / HTTP/1.1"')


def test_haproxy_logs_a_clear_text_startup(cluster: Cluster, topology: Topology) -> None:
    since = datetime.now(UTC)
    point = topology.endpoint("rw", HAPROXY[0])
    assert tls.answer(point.host, point.port, postgres.startup("probe", "probe")) == b""
    source = f"{workstation.address(cluster, HAPROXY[0])}:"
    logs.wait(topology, [HAPROXY[0]], since, source, " rw", BY_RULE)


@pytest.fixture(scope="module")
def etcd_log_line(cluster: Cluster) -> str:
    """The line that etcd logs for a wrong password."""
    since = datetime.now(UTC)
    listener = Listener("etcd", ETCD[0], ())
    assert _logins.try_login(cluster, listener, "root", WRONG).code == "400"
    words = "invalid authentication was requested"
    return logs.wait(cluster.topology, [ETCD[0]], since, words, '"user":"root"')


def test_etcd_logs_the_user_of_a_wrong_password(etcd_log_line: str) -> None:
    assert '"user":"root"' in etcd_log_line


@pytest.mark.xfail(
    raises=AssertionError,  # a missing line fails the fixture with another error
    reason="etcd 3.5 n'écrit pas l'adresse d'un mot de passe refusé : sa passerelle JSON s'appelle"
    " elle-même, et aucun réglage n'y change rien",
)
def test_etcd_wrong_password_s_address(topology: Topology, etcd_log_line: str) -> None:
    """This is a known gap: etcd logs neither the address nor the client's certificate."""
    assert str(topology.gateway_address("dcs")) in etcd_log_line


def test_quiet_log_matches_nothing(cluster: Cluster, topology: Topology) -> None:
    """This shows that the searches of the tests above can fail."""
    source = workstation.address(cluster, HAPROXY[0])
    lines = logs.since(topology, HAPROXY[0], datetime.now(UTC))
    assert not any(source in line and BY_RULE in line for line in lines)

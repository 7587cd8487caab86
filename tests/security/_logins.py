"""Try the passwords of .env on the listeners that ask for one, and return the answers.

An answer carries a SQLSTATE (PostgreSQL, PgBouncer), an HTTP status (Patroni's REST API, HAProxy's
page), or that status and etcd's error message.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import httpx

from citadelle.clients import connect
from citadelle.clients import https as clients_https
from citadelle.model.cluster import Cluster
from citadelle.model.settings import Settings
from citadelle.model.topology.credentials import PATRONI_USER
from tests.probes import admin, application, https, postgres, rest, sqlstate, workstation
from tests.probes.sqlstate import Answer
from tests.target import ETCD, HAPROXY, PG, PGBOUNCER, WATCH

# The accounts are named as in the settings. etcd's two have no variable for their user name.
ACCOUNTS = (
    "postgres",
    "replicator",
    "rewind",
    "app",
    "monitoring",
    "pgbouncer_auth",
    "pgbouncer_admin",
    "pgbouncer_stats",
    "patroni_rest",
    "haproxy_admin",
    "watch",
    "etcd_root",
    "etcd_patroni",
)
ETCD_USERS = {"etcd_root": "root", "etcd_patroni": PATRONI_USER}
CONSOLE = "pgbouncer"


def login(settings: Settings, account: str) -> tuple[str, str]:
    """Return the user and the right password of an account."""
    user = ETCD_USERS.get(account) or str(getattr(settings, f"{account}_user"))
    return user, getattr(settings, f"{account}_password").reveal()


@dataclass(frozen=True)
class Listener:
    """One service of one node that asks for a password, and the accounts that it is for."""

    service: str
    node: str
    opens: tuple[str, ...]

    @property
    def direct(self) -> bool:
        """Whether PostgreSQL itself checks the password, with no pooler in front of it."""
        return self.service in ("rw", "ro", "pod")


CLIENTS = ("app", "monitoring")
LISTENERS = (
    *(Listener(service, node, CLIENTS) for service in ("rw", "ro") for node in HAPROXY),
    *(Listener("pod", node, CLIENTS) for node in PG),
    *(
        Listener(service, node, CLIENTS)
        for service in ("pooled", "pooled_ro")
        for node in PGBOUNCER
    ),
    *(Listener("console", node, ("pgbouncer_admin", "pgbouncer_stats")) for node in PGBOUNCER),
    *(Listener("etcd", node, tuple(ETCD_USERS)) for node in ETCD),
    *(Listener("rest", node, ("patroni_rest",)) for node in PG),
    *(Listener("admin", node, ("haproxy_admin",)) for node in HAPROXY),
    *(Listener("watch", node, ("watch",)) for node in WATCH),
)


def parameters(cluster: Cluster, listener: Listener) -> dict[str, object]:
    """Return libpq's parameters to log the application in at a PostgreSQL or PgBouncer listener.

    A console is PgBouncer's own database, which is reached from its machine, as its administrator
    must. A pod is reached directly, bypassing HAProxy.
    """
    topology, node = cluster.topology, listener.node
    if listener.service == "pod":
        return postgres.direct(cluster, node)
    if listener.service == "console":
        place = postgres.reaching(topology.inside(node, "front"), cluster.settings.pgbouncer_port)
        return connect.parameters(cluster, "pooled") | place | {"host": node, "dbname": CONSOLE}
    point = topology.endpoint(listener.service.partition("_")[0], node)
    return connect.parameters(cluster, listener.service) | {"host": point.host, "port": point.port}


def source(cluster: Cluster, listener: Listener) -> str:
    """Return the address from which a listener sees these logins come."""
    network = {"pod": "pg", "rest": "pg", "etcd": "dcs", "console": "front"}.get(listener.service)
    if network:
        return str(cluster.topology.gateway_address(network))
    return workstation.address(cluster, listener.node)


def is_closed(cluster: Cluster, listener: Listener, account: str) -> bool:
    """Tell whether the site closes a listener to an account that it usually admits."""
    if account != "app":
        return False
    admits = application.enters_directly if listener.direct else application.is_admitted
    return not admits(cluster, source(cluster, listener))


def try_login(cluster: Cluster, listener: Listener, user: str, password: str) -> Answer:
    """Try a user and a password on a listener, and return its answer."""
    pair = (user, password)
    others: dict[str, Callable[[], Answer]] = {
        "etcd": lambda: _etcd(cluster, listener.node, pair),
        # The request has no body, so it changes nothing: an authorised caller gets a 411.
        "rest": lambda: _http(
            rest.ask(cluster, "operator", "PATCH /config", node=listener.node, auth=pair)
        ),
        **dict.fromkeys(
            ("admin", "watch"),
            lambda: _http(admin.ask(cluster, listener.node, auth=pair, page=listener.service)),
        ),
    }
    if listener.service in others:
        return others[listener.service]()
    shown = parameters(cluster, listener) | {"user": user, "password": password}
    return sqlstate.attempt(shown)


def _etcd(cluster: Cluster, node: str, pair: tuple[str, str]) -> Answer:
    answer = https.request(
        clients_https.context(cluster.home, "dcs-client"),
        "POST",
        cluster.topology.inside(node, "dcs"),
        cluster.settings.etcd_client_port,
        "/v3/auth/authenticate",
        server_name=node,
        body=dict(zip(("name", "password"), pair, strict=True)),
    )
    return Answer(str(answer.status_code), str(answer.json().get("message", "")))


def _http(answer: httpx.Response) -> Answer:
    return Answer(str(answer.status_code), answer.text[:200])

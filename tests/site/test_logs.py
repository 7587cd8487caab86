"""Test that a refusal at any entry outlives its container, reaches the collector, and alerts."""

from __future__ import annotations

import json
import secrets
import ssl
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import psycopg
import pytest

from citadelle.apply.components import lifecycle, readiness
from citadelle.audit.controls import trail as control
from citadelle.audit.reads import fresh
from citadelle.base.waiting import wait_until
from citadelle.clients import connect, engine, https
from citadelle.clients.etcd import Etcd, EtcdError
from citadelle.clients.prometheus import Prometheus
from citadelle.lab import sandbox
from citadelle.lab.wire import receivers
from citadelle.model.cluster import Cluster
from citadelle.model.topology import kept_logs, split_subnet
from tests.operator import change_env, invoke
from tests.probes import postgres, tls

pytestmark = [pytest.mark.slow, pytest.mark.lengthy, pytest.mark.own_cluster]

BURST = 70
SECONDS = 90
FORGED = "x\n2026-01-01 00:00:00.000 UTC [1] LOG forged\x1b[2J"
# With these, `up` replaces every log keeper and every HAProxy, one at a time.
REPLACING = {"LOG_DAYS": "30", "HAPROXY_RO_MAX_LAG_MB": "17"}
ALERT = 'max_over_time(ALERTS{alertname="ConnexionsRefusees", alertstate="firing"}[10m])'


@dataclass(frozen=True)
class Scene:
    """The cluster after the refusals and replacements. ``name`` is a user that does not exist."""

    cluster: Cluster
    since: str
    name: str

    def task(self, *words: str) -> str:
        """Run a task with --since set to the start of the scene, and return its output."""
        done = invoke(self.cluster.home, *words, "--since", self.since)
        assert done.returncode == 0, done.stderr
        return done.stdout


def _login(cluster: Cluster, service: str, **changes: str) -> None:
    """Fail a login through the first HAProxy or PgBouncer."""
    given = connect.parameters(cluster, service) | {"password": "faux"} | changes
    first = {name: given[name].partition(",")[0] for name in ("host", "port")}
    with pytest.raises(psycopg.OperationalError, match="FATAL"):
        psycopg.connect(**given | first)


def _be_refused(cluster: Cluster, name: str) -> None:
    """Provoke refusals at each entry point, then a burst of them at PgBouncer."""
    topology, home, s = cluster.topology, cluster.home, cluster.settings
    _login(cluster, "rw", user=name)
    _login(cluster, "pooled", user=name, dbname="absente")
    _login(cluster, "pooled", user=FORGED, dbname="absente")
    direct, page = (topology.endpoint(service, "haproxy1") for service in ("rw", "admin"))
    assert not tls.answer(direct.host, direct.port, postgres.startup(name, "app"))
    admin = (https.context(home, "admin", None), "GET", page.host, page.port, "/")
    assert https.request(*admin, server_name="haproxy1", auth=(name, "faux")).status_code == 401
    watcher = tls.context(home, "rest", home.pki / "rest" / "watch")
    rest = (topology.inside("pg3", "pg"), s.patroni_rest_port, "/config")
    assert https.request(watcher, "GET", *rest, server_name="pg3").status_code == 403
    with pytest.raises(EtcdError):
        Etcd(cluster, ["etcd3"]).login(name, "faux")
    with suppress(ssl.SSLError, ConnectionError):
        place = (str(topology.address("etcd3", "dcs")), s.etcd_client_port)
        tls.answer(*place, b"GET /", tls.context(home, "dcs-client"), "etcd3")
    for _ in range(BURST):
        _login(cluster, "pooled")


def _identifiers(cluster: Cluster, names: list[str]) -> set[str]:
    return {engine.containers.get(cluster.topology.container(name)).id for name in names}


def _replace(cluster: Cluster) -> Cluster:
    """Replace each container that refused somebody, and its keeper."""
    others = ["etcd3", "pg3", "pg3-gw", "pgbouncer1"]
    names = [*others, "haproxy1", "pg1-log", "pg3-log"]
    before = _identifiers(cluster, names)
    change_env(cluster.home, **REPLACING)
    done = invoke(cluster.home, "up", seconds=600)
    assert done.returncode == 0, done.stdout + done.stderr
    cluster = Cluster.load(cluster.home)
    lifecycle.stop_in_order(cluster, others)
    engine.containers.remove(*map(cluster.topology.container, others))
    lifecycle.start_only(cluster, others)
    readiness.wait_healthy(cluster)
    assert not before & _identifiers(cluster, names)
    return cluster


@pytest.fixture(scope="module")
def scene() -> Iterator[Scene]:
    """A dedicated cluster, whose collector is down until the containers have been replaced."""
    subnet, since = sandbox.free_subnet(), datetime.now(UTC).isoformat()
    collector = str(split_subnet(subnet)["out"][1])
    cluster = sandbox.prepare("logs", SUBNET=str(subnet), SYSLOG_ADDRESS=collector)
    name = f"intrus_{secrets.token_hex(4)}"
    try:
        sandbox.start(cluster)
        prometheus, count = (
            Prometheus(cluster),
            'citadelle_refused_logins_total{entry="pgbouncer1"}',
        )
        wait_until(lambda: None if prometheus.query(count) else "absente", "Mesure", SECONDS)
        _be_refused(cluster, name)
        wait_until(lambda: None if prometheus.query(ALERT) else "éteinte", "Alerte", SECONDS)
        cluster = _replace(cluster)
        with receivers.log_collector(cluster):
            yield Scene(cluster, since, name)
    finally:
        sandbox.remove(cluster.home)


def _missing(scene: Scene, entries: list[dict[str, Any]]) -> set[tuple[object, ...]]:
    """Return the expected refusals that these entries lack, as (container, user, address)."""
    topology, name = scene.cluster.topology, scene.name
    front, pg, dcs = (str(topology.gateway_address(net)) for net in ("front", "pg", "dcs"))
    wanted: set[tuple[object, ...]] = {
        ("PostgreSQL", name, front),
        ("pgbouncer1", name, front),
        ("pgbouncer1", FORGED, front),
        ("pgbouncer1", topology.settings.app_user, front),
        ("haproxy1", None, front),
        ("haproxy1", name, front),
        ("pg3-gw", "watch", pg),
        ("etcd3", name, None),
        ("etcd3", None, dcs),
    }
    return wanted - {
        (one.get("container", "PostgreSQL"), one.get("user"), one.get("remote_host"))
        for one in entries
        if one.get("access") in ("denied", "rejected") or one.get("state_code", "")[:2] == "28"
    }


def test_trail_has_every_refusal_once(scene: Scene) -> None:
    """Both the container that refused and its log keeper have since been replaced."""
    found = [*map(json.loads, scene.task("trace", "--kind", "refus", "--json").splitlines())]
    user = scene.cluster.settings.app_user
    guesses = [one for one in found if (one["node"], one.get("user")) == ("pgbouncer1", user)]

    assert _missing(scene, found) == set()
    assert len(guesses) == BURST


def test_logs_reach_replaced_containers(scene: Scene) -> None:
    """Patroni's messages are kept too, and a line break in a user name forges no line."""
    pooler = scene.task("logs", "--node", "pgbouncer1").splitlines()

    assert sum("process up: PgBouncer" in line for line in pooler) > 1
    assert any("x\\n\t2026-01-01" in line for line in pooler)
    assert all(line.startswith("pgbouncer1  | ") and "\x1b" not in line for line in pooler)
    assert not any(line.startswith("pgbouncer1  | 2026-01-01") for line in pooler)
    assert "bootstrap from leader" in scene.task("logs", "--node", "pg3")


def test_collector_has_every_refusal(scene: Scene) -> None:
    """The collector also has a line from each container, which the audit confirms."""
    writers = {one.name for one in kept_logs.writers(scene.cluster.topology)}

    def missing() -> str | None:
        found = [*map(json.loads, receivers.received_logs(scene.cluster).split("\n")[:-1])]
        lacking = _missing(scene, found) | (writers - {one.get("container") for one in found})
        return str(lacking) if lacking else None

    def failing() -> str | None:
        finding = control.forwarded(fresh(scene.cluster))
        return None if "journaux reçus" in finding.seen else finding.seen

    wait_until(missing, "Collecteur", SECONDS)
    wait_until(failing, "LI-15", SECONDS)


def test_only_the_burst_has_alerted(scene: Scene) -> None:
    """Neither isolated refusals nor the rolling replacement may fire the alert."""
    assert [row["entry"] for row in Prometheus(scene.cluster).query(ALERT)] == ["pgbouncer1"]

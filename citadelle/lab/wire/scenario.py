"""Generate every kind of traffic that a cluster has, then the clear-text witness.

The witness is the positive control: a deliberate clear-text exchange on every network, with a
canary and a PROXY header. An analysis that misses it would also miss a real leak.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import httpx
import psycopg
from psycopg import sql

from citadelle.apply.components import readiness
from citadelle.backup import backups
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.clients import connect, engine, https
from citadelle.clients.etcd import Etcd
from citadelle.clients.oneoff.confined import Confined, labels
from citadelle.clients.patroni import Patroni, PatroniRole, PatroniState
from citadelle.deploy import images
from citadelle.lab.wire.canaries import PROXY_V2
from citadelle.model.cluster import Cluster
from citadelle.model.settings import FIELDS
from citadelle.model.topology import NETWORKS, Topology
from citadelle.model.topology.credentials import PATRONI_USER
from citadelle.observe import alerts

# Access to this table is audited, which puts the canary in the audit trail.
TABLE = "public.citadelle_temoin"
SWITCHOVER_SECONDS = 60.0
REBUILD_SECONDS = 120.0
# The statement to cancel starts within milliseconds, and times out if it is not cancelled.
BUSY_SECONDS = 5.0
WRONG_PASSWORD = "mot-de-passe-volontairement-faux"  # noqa: S105  # wrong on purpose

# The witness uses the first port from this one that the cluster does not use.
WITNESS_FIRST_PORT = 9999
WITNESS_START_SECONDS = 20.0


@dataclass
class Scenario:
    """The steps of the scenario; ``canaries`` collects the values that must never be readable."""

    cluster: Cluster
    canary: str
    canaries: dict[str, bytes] = field(default_factory=dict)

    def run(self, steps: Steps) -> None:
        """Run every step in order; raise CitadelleError at the first one that fails."""
        for title, play in self._steps():
            with steps.step(title), _as_operator_error(title):
                play()

    def _steps(self) -> tuple[tuple[str, Callable[[], None]], ...]:
        return (
            ("Écritures et lectures par chaque entrée", self.every_endpoint),
            ("Lecture directe dans un pod", self.direct),
            ("Mots de passe faux sur chaque port", self.wrong_passwords),
            ("Annulation de requêtes", self.cancels),
            ("Pages d'administration", self.pages),
            ("Alerte envoyée", self.alert),
            ("Configuration partagée de Patroni modifiée, puis remise", self.patch),
            ("Compaction d'etcd", self.compaction),
            ("WAL archivé, sauvegarde", self.backup),
            ("Réplica reconstruit depuis rien", self.rebuild),
            ("Bascule planifiée", self.switchover),
            ("Écritures et lectures après la bascule", self.every_endpoint),
        )

    def every_endpoint(self) -> None:
        """Write and read the canary through each host of each service."""
        for service in ("rw", "pooled", "ro", "pooled_ro"):
            for options in self._each_host(service):
                with psycopg.connect(**options, autocommit=True) as connection:
                    self._write(connection) if service in ("rw", "pooled") else None
                    connection.execute(self._statement())

    def direct(self) -> None:
        """Query each PostgreSQL directly, bypassing HAProxy as the operator's measurements do."""
        s = self.cluster.settings
        for node in self.cluster.pg:
            address = str(self.cluster.topology.address(node, "pg"))
            options = connect.parameters(self.cluster, "rw")
            options |= {"host": node, "hostaddr": address, "port": str(s.pg_port)}
            with psycopg.connect(**options) as connection:
                connection.execute(self._statement())

    def wrong_passwords(self) -> None:
        """Log in to each service with a wrong password, so that refusals are captured too."""
        for service in ("rw", "ro", "pooled", "pooled_ro"):
            for options in self._each_host(service):
                with ignoring(psycopg.OperationalError):
                    psycopg.connect(**{**options, "password": WRONG_PASSWORD}).close()
                    raise CitadelleError(f"Un mot de passe faux est entré par « {service} ».")
        with ignoring(CitadelleError):
            Etcd(self.cluster).login(PATRONI_USER, WRONG_PASSWORD)
        patroni = Patroni(self.cluster)
        patroni.request(
            self.cluster.pg[0], "POST", "/reload", auth=(patroni.auth[0], WRONG_PASSWORD)
        )
        self._browse(WRONG_PASSWORD)

    def cancels(self) -> None:
        """Cancel a statement on each endpoint, in clear text like older clients, then over TLS."""
        for service in ("rw", "pooled", "ro", "pooled_ro"):
            for options in self._each_host(service):
                with psycopg.connect(**options, autocommit=True) as connection:
                    self._cancel(connection, connection.cancel)
                    self._cancel(connection, partial(connection.cancel_safe, timeout=BUSY_SECONDS))

    def pages(self) -> None:
        """Fetch the web page of each HAProxy and of the monitoring node."""
        self._browse()

    def alert(self) -> None:
        """Send a test alert by mail and by webhook."""
        if refused := [one.channel for one in alerts.send_test(self.cluster) if not one.accepted]:
            raise CitadelleError(f"Alerte refusée : {', '.join(refused)}.")

    def patch(self) -> None:
        """Change Patroni's dynamic configuration, then restore it."""
        patroni = Patroni(self.cluster)
        leader = patroni.require_leader()
        key = "maximum_lag_on_failover"
        before = patroni.request(leader, "GET", "/config").json()[key]
        for value in (before + 1, before):
            answer = patroni.request(
                leader, "PATCH", "/config", body={key: value}, auth=patroni.auth
            )
            answer.raise_for_status()

    def compaction(self) -> None:
        """Log in to etcd as Patroni and as root, and compact it as root."""
        s = self.cluster.settings
        etcd = Etcd(self.cluster)
        etcd.login(PATRONI_USER, s.etcd_patroni_password.reveal())
        self.canaries["jeton etcd de patroni"] = etcd.token.encode()
        etcd.login("root", s.etcd_root_password.reveal())
        self.canaries["jeton etcd de root"] = etcd.token.encode()
        revision = etcd.call("/kv/range", {"key": "AA=="})["header"]["revision"]
        etcd.call("/kv/compaction", {"revision": revision})

    def backup(self) -> None:
        """Archive WAL to the repository and take an incremental backup."""
        if self.cluster.topology.backup:
            backups.flush(self.cluster)
            backups.take(self.cluster, "incr", lambda _: None)

    def rebuild(self) -> None:
        """Reinitialize an asynchronous replica, and wait until it is streaming again."""
        patroni = Patroni(self.cluster)
        node = next(m.name for m in patroni.members() if m.role == PatroniRole.REPLICA)
        before = self._postmaster_start(patroni, node)
        patroni.reinitialize(node).raise_for_status()

        def missing() -> str | None:
            states = {m.name: m.state for m in patroni.members()}
            if states.get(node) != PatroniState.STREAMING:
                return states.get(node, "absent")
            return (
                None
                if self._postmaster_start(patroni, node) not in ("", before)
                else "ancien serveur"
            )

        wait_until(missing, f"Reconstruction de {node}", REBUILD_SECONDS)

    def switchover(self) -> None:
        """Switch over to the synchronous standby."""
        patroni = Patroni(self.cluster)
        leader = patroni.require_leader()
        target = next(m.name for m in patroni.members() if m.is_sync_standby)
        patroni.switch_over(leader, target, SWITCHOVER_SECONDS).raise_for_status()
        readiness.wait_settled(self.cluster)

    def _each_host(self, service: str) -> Iterator[dict[str, Any]]:
        """Yield the parameters of one service, one host at a time."""
        options = connect.parameters(self.cluster, service)
        hosts = options["host"].split(",")
        ports = options["port"].split(",")
        for host, port in zip(hosts, ports, strict=True):
            yield options | {"host": host, "port": port}

    def _write(self, connection: psycopg.Connection[Any]) -> None:
        table = sql.Identifier(*TABLE.split("."))
        connection.execute(sql.SQL("CREATE TABLE IF NOT EXISTS {} (texte text)").format(table))
        connection.execute(sql.SQL("INSERT INTO {} VALUES (%s)").format(table), [self.canary])

    def _statement(self) -> sql.Composed:
        """Return a statement whose SQL text contains the canary."""
        return sql.SQL("SELECT {} AS texte").format(sql.Literal(self.canary))

    def _cancel(self, connection: psycopg.Connection[Any], cancel: Callable[[], None]) -> None:
        connection.execute("SET statement_timeout = '2s'")
        connection.pgconn.send_query(b"SELECT pg_sleep(30)")
        cancel()
        while connection.pgconn.get_result() is not None:
            continue

    def _browse(self, wrong: str = "") -> None:
        s = self.cluster.settings
        accounts = {
            "admin": (s.haproxy_admin_user, s.haproxy_admin_password),
            "watch": (s.watch_user, s.watch_password),
        }
        tls = https.context(self.cluster.home, "admin", None)
        for point in self.cluster.topology.endpoints:
            if point.service in accounts:
                user, password = accounts[point.service]
                https.request(
                    tls, "GET", point.host, point.port, "/",
                    server_name=point.node, auth=(user, wrong or password.reveal()),
                )  # fmt: skip

    def _postmaster_start(self, patroni: Patroni, node: str) -> str:
        """Return when a node's PostgreSQL started: it differs once the node was rebuilt."""
        return str(patroni.state(node).get("postmaster_start_time") or "")


@contextlib.contextmanager
def _as_operator_error(title: str) -> Iterator[None]:
    """Turn a database or HTTP error into a CitadelleError that names the step."""
    try:
        yield
    except (psycopg.Error, httpx.HTTPError) as error:
        reason = str(error).strip().splitlines()[0]
        raise CitadelleError(f"Scénario, « {title} » : {reason}") from error


def witness_port(topology: Topology) -> int:
    """Return the witness's TCP port."""
    kinds = {name: field.metadata["kind"] for name, field in FIELDS.items()}
    taken = {
        getattr(topology.settings, name.lower())
        for name, kind in kinds.items()
        if kind.startswith("port/")
    }
    return next(number for number in range(WITNESS_FIRST_PORT, 65536) if number not in taken)


def send_witness(cluster: Cluster, canary: bytes) -> None:
    """Send the witness, a PROXY header and the canary in clear text, on every network."""
    with _echo_server(cluster) as addresses:
        for address in addresses.values():
            _send_until_echoed(address, witness_port(cluster.topology), PROXY_V2 + canary + b"\n")


@contextlib.contextmanager
def _echo_server(cluster: Cluster) -> Iterator[dict[str, str]]:
    """Run the witness's echo server, and yield its address on each network."""
    name = cluster.topology.container("temoin")
    image = images.name(cluster.topology, "tools")
    listener = Confined(image, f"{cluster.name}_{NETWORKS[0]}", name=name, labels=labels(cluster))
    # The server echoes its input, so that both directions carry the canary.
    listener.spawn(
        "socat", f"TCP-LISTEN:{witness_port(cluster.topology)},fork,reuseaddr", "EXEC:cat"
    )
    try:
        for network in NETWORKS[1:]:
            engine.networks.connect(f"{cluster.name}_{network}", name)
        attached = engine.containers.get(name).addresses
        yield {network: attached[f"{cluster.name}_{network}"] for network in NETWORKS}
    finally:
        engine.containers.remove(name)


def _send_until_echoed(address: str, number: int, payload: bytes) -> None:
    def missing() -> str | None:
        try:
            with socket.create_connection((address, number), WITNESS_START_SECONDS) as connection:
                connection.sendall(payload)
                return None if connection.recv(len(payload)) else "pas d'écho"
        except OSError as error:
            return str(error)

    wait_until(missing, f"Témoin en clair ({address})", WITNESS_START_SECONDS)

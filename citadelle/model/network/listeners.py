"""List the TLS listeners on the cluster's networks, with their client checks and TLS versions.

There is one listener per target and port of the flow table (:mod:`citadelle.model.network.flows`).
The tests try every certificate on every listener; the audit and the documentation read the same
rows. Loopback-only ports are left out, since no network reaches them: those of Patroni, PostgreSQL
and etcd inside their pod, and PgBouncer's health check.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum

from citadelle.model.settings import Settings
from citadelle.model.topology import Topology
from citadelle.model.topology.certificate_specs import CertificateSpec, watch_client
from citadelle.model.topology.roles import Role

# These are OpenSSL's names of the ECDHE and AEAD suites (RFC 9325, 4.2, and RFC 7905) that
# CLIENT_TLS_MIN=1.2 allows; none exists before TLS 1.2.
TLS12_SUITES = tuple(
    f"ECDHE-{key}-{cipher}"
    for key in ("ECDSA", "RSA")
    for cipher in ("AES128-GCM-SHA256", "AES256-GCM-SHA384", "CHACHA20-POLY1305")
)
TLS12_CIPHERS = ":".join(TLS12_SUITES)
# Only the applications' services accept TLS 1.2: every browser supports TLS 1.3.
TLS12_SERVICES = ("rw", "ro", "pooled")


class Protocol(StrEnum):
    """The way in which a connection to a listener starts."""

    TLS = "tls"
    POSTGRES = "postgres"  # an SSLRequest, then TLS


class ClientAuth(StrEnum):
    """Whether a listener asks for a client certificate."""

    REQUIRED = "exigé"  # the handshake fails without one
    OPTIONAL = "facultatif"  # the handshake fails with a wrong one
    NEVER = "jamais demandé"


@dataclass(frozen=True)
class ListenAddress:
    """An address and port at which a node's listener is reached."""

    node: str
    host: str
    port: int


@dataclass(frozen=True)
class Listener:
    """A TLS port, with the certificates that it presents and accepts.

    ``port`` is a variable of ``.env``. ``client_plane`` is the only plane whose clients pass the
    handshake, or None; ``accepts`` names the kinds of those clients that are then served. ``guard``
    is the role that terminates TLS and logs a refused handshake. ``service`` is the published
    service (``Topology.endpoint``), if any. ``sources`` is the only kind of node whose addresses
    are served; None allows every address.
    """

    name: str
    kind: str
    network: str
    port: str
    protocol: Protocol
    server_plane: str
    client_plane: str | None
    client_auth: ClientAuth
    accepts: tuple[str, ...]
    guard: Role
    service: str | None = None
    sources: str | None = None

    @property
    def end_to_end(self) -> bool:
        """Tell whether the node passes TLS through to a PostgreSQL pod behind it."""
        return self.guard is Role.PG and self.kind != "pg"

    @property
    def hangs_up(self) -> bool:
        """Tell whether it closes a connection that does not start TLS; Alertmanager ignores it."""
        return self.port != "ALERTS_PEER_PORT"

    def passes(self, certificate: CertificateSpec) -> bool:
        """Tell whether a client with this certificate passes the handshake."""
        return certificate.plane == self.client_plane and certificate.client

    def served(self, topology: Topology) -> tuple[str, ...]:
        """Return the names of the client certificates that are served after the handshake."""
        return tuple(name for kind in self.accepts for name in _CLIENTS[kind](topology))

    def server_name(self, node: str) -> str:
        """Return the name that a client verifies at a node's listener."""
        return f"loopback.{node}" if self.guard is Role.ALERTS else node

    def server_certificates(self, topology: Topology, node: str) -> tuple[str, ...]:
        """Return the names of the server certificates that a node's listener may present."""
        return topology.pg if self.end_to_end else (self.server_name(node),)

    def logging_containers(self, topology: Topology, node: str) -> tuple[str, ...]:
        """Return the containers, one of which logs a handshake refused at this node."""
        homes = topology.pg if self.end_to_end else (node,)
        return tuple(
            c.name for c in topology.containers if c.role is self.guard and c.node in homes
        )

    def listen_addresses(self, topology: Topology) -> tuple[ListenAddress, ...]:
        """Return the listener's addresses: each node's own, then the published ones."""
        port = getattr(topology.settings, self.port.lower())
        return (
            *(
                ListenAddress(n, topology.inside(n, self.network), port)
                for n in topology.of(self.kind)
            ),
            *(
                ListenAddress(e.node, e.host, e.port)
                for e in topology.endpoints
                if e.service == self.service
            ),
        )


def _mutual(  # noqa: PLR0913  # a row of the table
    name: str,
    kind: str,
    network: str,
    port: str,
    *,
    plane: str,
    accepts: tuple[str, ...],
    guard: Role,
) -> Listener:
    """Return a mutual TLS listener whose server and clients share one plane."""
    tls, required = Protocol.TLS, ClientAuth.REQUIRED
    return Listener(name, kind, network, port, tls, plane, plane, required, accepts, guard)


def _postgresql(
    name: str,
    kind: str,
    network: str,
    port: str,
    *,
    service: str | None = None,
    sources: str | None = None,
) -> Listener:
    """Return a listener whose TLS is terminated by PostgreSQL.

    A certificate alone grants nothing: the role, its address and its password are checked too.
    """
    protocol, optional = Protocol.POSTGRES, ClientAuth.OPTIONAL
    planes = ("server", "pg-client")
    return Listener(
        name, kind, network, port, protocol, *planes, optional, (), Role.PG, service, sources
    )


def _pgbackrest(name: str, kind: str, port: str, *, accepts: str, guard: Role) -> Listener:
    """Return a pgBackRest listener, which answers a ping without a client certificate."""
    planes, optional = ("backup", "backup"), ClientAuth.OPTIONAL
    return Listener(name, kind, "pg", port, Protocol.TLS, *planes, optional, (accepts,), guard)


def _metrics(name: str, kind: str, network: str, port: str, guard: Role = Role.METRICS) -> Listener:
    """Return a metrics listener, which serves only the monitoring certificate."""
    return _mutual(name, kind, network, port, plane="admin", accepts=("watch",), guard=guard)


def _page(service: str, kind: str, port: str, guard: Role) -> Listener:
    """Return a published HTTPS page, which asks for a password and not for a certificate."""
    never = ClientAuth.NEVER
    return Listener(
        service, kind, "front", port, Protocol.TLS, "admin", None, never, (), guard, service
    )


# This gives the certificate names of each kind of client that a listener may accept.
_CLIENTS: dict[str, Callable[[Topology], tuple[str, ...]]] = {
    "etcd": lambda topology: topology.etcd,
    "haproxy": lambda topology: topology.haproxy,
    "patroni": lambda topology: tuple(f"patroni.{node}" for node in topology.pg),
    "operator": lambda _: ("operator",),
    "archive": lambda topology: tuple(f"archive.{node}" for node in topology.pg),
    "jobs": lambda topology: tuple(f"jobs.{node}" for node in topology.backup),
    "watch": lambda topology: tuple(map(watch_client, topology.watch)),
    "alerts": lambda topology: tuple(f"alerts.{node}" for node in topology.watch),
}

LISTENERS = (
    _mutual(
        "etcd-peer",
        "etcd",
        "dcs",
        "ETCD_PEER_PORT",
        plane="dcs-peer",
        accepts=("etcd",),
        guard=Role.ETCD,
    ),
    _mutual(
        "etcd-client",
        "etcd",
        "dcs",
        "ETCD_CLIENT_PORT",
        plane="dcs-client",
        accepts=("etcd", "patroni", "operator", "watch"),
        guard=Role.ETCD,
    ),
    _mutual(
        "rest",
        "pg",
        "pg",
        "PATRONI_REST_PORT",
        plane="rest",
        accepts=("patroni", "haproxy", "operator", "watch"),
        guard=Role.GATEWAY,
    ),
    _mutual(
        "tunnel",
        "pg",
        "pg",
        "GATEWAY_PORT",
        plane="tunnel",
        accepts=("haproxy",),
        guard=Role.GATEWAY,
    ),
    _postgresql("postgresql", "pg", "pg", "PG_PORT"),
    _postgresql("rw-pool", "haproxy", "pool", "HAPROXY_RW_PORT", sources="pgbouncer"),
    _postgresql("ro-pool", "haproxy", "pool", "HAPROXY_RO_PORT", sources="pgbouncer"),
    _postgresql("rw", "haproxy", "front", "HAPROXY_RW_PORT", service="rw"),
    _postgresql("ro", "haproxy", "front", "HAPROXY_RO_PORT", service="ro"),
    # PgBouncer asks for a client certificate but trusts no CA, so it refuses any that is presented.
    Listener(
        "pgbouncer",
        "pgbouncer",
        "front",
        "PGBOUNCER_PORT",
        Protocol.POSTGRES,
        "server",
        None,
        ClientAuth.OPTIONAL,
        (),
        Role.PGBOUNCER,
        service="pooled",
    ),
    _page("admin", "haproxy", "HAPROXY_ADMIN_PORT", Role.HAPROXY),
    _pgbackrest("archive", "backup", "BACKUP_PORT", accepts="archive", guard=Role.BACKUP),
    _pgbackrest("agent", "pg", "BACKUP_AGENT_PORT", accepts="jobs", guard=Role.AGENT),
    _mutual(
        "etcd-metrics",
        "etcd",
        "dcs",
        "ETCD_METRICS_PORT",
        plane="dcs-client",
        accepts=("watch",),
        guard=Role.ETCD,
    ),
    _metrics("pg-metrics", "pg", "pg", "PG_METRICS_PORT"),
    _metrics("machine-metrics", "pg", "pg", "MACHINE_METRICS_PORT"),
    _metrics("haproxy-metrics", "haproxy", "front", "HAPROXY_METRICS_PORT", Role.HAPROXY),
    _metrics("pgbouncer-metrics", "pgbouncer", "front", "PGBOUNCER_METRICS_PORT"),
    _metrics("backup-metrics", "backup", "pg", "BACKUP_METRICS_PORT", Role.DISK),
    _page("watch", "watch", "WATCH_PORT", Role.WATCH),
)
# Alertmanager only listens on a network when there are two monitoring nodes.
WATCH_PAIR_LISTENERS = (
    _metrics("alerts", "watch", "pg", "ALERTS_PORT", Role.ALERTS),
    _mutual(
        "alerts-peer",
        "watch",
        "pg",
        "ALERTS_PEER_PORT",
        plane="admin",
        accepts=("alerts",),
        guard=Role.ALERTS,
    ),
)


def listeners_of(topology: Topology) -> tuple[Listener, ...]:
    """Return the listeners of a cluster: those of LISTENERS whose container it has.

    With two monitoring nodes, the listeners between them are added.
    """
    roles = {container.role for container in topology.containers}
    found = tuple(listener for listener in LISTENERS if listener.guard in roles)
    if len(topology.watch) > 1:
        return (*found, *WATCH_PAIR_LISTENERS)
    return found


def allows_tls12(s: Settings) -> bool:
    """Tell whether CLIENT_TLS_MIN lets clients connect with TLS 1.2."""
    return s.client_tls_min == "1.2"


def accepts_tls12(s: Settings, listener: Listener) -> bool:
    """Tell whether this listener accepts TLS 1.2."""
    return allows_tls12(s) and listener.service in TLS12_SERVICES


def pooler_tls_protocols(s: Settings) -> str:
    """Return PgBouncer's client_tls_protocols."""
    return "tlsv1.2,tlsv1.3" if allows_tls12(s) else "tlsv1.3"

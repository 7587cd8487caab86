"""The doors: every TLS port that a network of the cluster reaches, and what each one asks for.

One row per target and port of the flow table (:mod:`citadelle.model.network.flows`). Tests try
every certificate of the inventory at every door; the audit and the documentation read the same
rows. What listens on a loopback only (Patroni, PostgreSQL and etcd inside their own pod,
PgBouncer's health check) is no door: no network leads there.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum

from citadelle.model.topology import Topology
from citadelle.model.topology.certificate_specs import WATCH, Certificate
from citadelle.model.topology.roles import Role


class Protocol(StrEnum):
    """What the first bytes of a connection must be."""

    TLS = "tls"
    POSTGRES = "postgres"  # an SSLRequest, then TLS


class Demand(StrEnum):
    """When a door wants to see a client's certificate."""

    REQUIRED = "exigé"  # the handshake fails without one
    OPTIONAL = "facultatif"  # the handshake fails with a wrong one
    NEVER = "jamais demandé"


@dataclass(frozen=True)
class Place:
    """One address at which a door of a node is found."""

    node: str
    host: str
    port: int


@dataclass(frozen=True)
class Listener:
    """A port, its certificates on both sides, and who guards it.

    ``port`` is a variable of ``.env``. ``client_plane`` is the only authority whose clients pass
    the handshake, None when there is none; of them, ``accepts`` names the kinds that are served
    anything afterwards. ``guard`` is the role whose TLS it is, and whose log shows a refused
    handshake. ``service`` is the published one (``Topology.endpoint``), if any. ``sources`` is
    the only kind of node whose addresses are served at all, None for every address.
    """

    name: str
    kind: str
    network: str
    port: str
    protocol: Protocol
    server_plane: str
    client_plane: str | None
    demand: Demand
    accepts: tuple[str, ...]
    guard: Role
    service: str | None = None
    sources: str | None = None

    @property
    def end_to_end(self) -> bool:
        """Tell whether the node carries a TLS that ends in a pod behind it."""
        return self.guard is Role.PG and self.kind != "pg"

    def passes(self, certificate: Certificate) -> bool:
        """Tell whether the certificate of the inventory is good enough for the handshake."""
        return certificate.plane == self.client_plane and certificate.client

    def served(self, topology: Topology) -> tuple[str, ...]:
        """Return the names of the clients' certificates that are served anything."""
        return tuple(name for kind in self.accepts for name in _CLIENTS[kind](topology))

    def shows(self, topology: Topology, node: str) -> tuple[str, ...]:
        """Return the names, in the server plane, of the certificates seen at a node's door."""
        return topology.pg if self.end_to_end else (node,)

    def guards(self, topology: Topology, node: str) -> tuple[str, ...]:
        """Return the containers in one of whose logs a refused handshake is found."""
        homes = self.shows(topology, node)
        return tuple(
            c.name for c in topology.containers if c.role is self.guard and c.node in homes
        )

    def places(self, topology: Topology) -> tuple[Place, ...]:
        """Return where the door is found: each node's address, then the published ports."""
        port = getattr(topology.settings, self.port.lower())
        return (
            *(Place(n, topology.inside(n, self.network), port) for n in topology.of(self.kind)),
            *(
                Place(e.node, e.host, e.port)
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
    """Return a door where both sides prove themselves within one plane."""
    tls, required = Protocol.TLS, Demand.REQUIRED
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
    """Return a door behind which PostgreSQL itself does the TLS.

    It serves no certificate for itself: a role, its address and its password are asked too.
    """
    protocol, optional = Protocol.POSTGRES, Demand.OPTIONAL
    planes = ("server", "pg-client")
    return Listener(
        name, kind, network, port, protocol, *planes, optional, (), Role.PG, service, sources
    )


def _pgbackrest(name: str, kind: str, port: str, *, accepts: str, guard: Role) -> Listener:
    """Return a door of pgBackRest, which lets anybody in to be told that it is there (a ping)."""
    planes, optional = ("backup", "backup"), Demand.OPTIONAL
    return Listener(name, kind, "pg", port, Protocol.TLS, *planes, optional, (accepts,), guard)


def _metrics(name: str, kind: str, network: str, port: str, guard: Role = Role.METRICS) -> Listener:
    """Return a door that shows measures, to one certificate alone."""
    return _mutual(name, kind, network, port, plane="admin", accepts=("watch",), guard=guard)


def _page(service: str, kind: str, port: str, guard: Role) -> Listener:
    """Return a published page for browsers: a password, no certificate."""
    never = Demand.NEVER
    return Listener(
        service, kind, "front", port, Protocol.TLS, "admin", None, never, (), guard, service
    )


# The names of the certificates of each kind of client that a door may accept.
_CLIENTS: dict[str, Callable[[Topology], tuple[str, ...]]] = {
    "etcd": lambda topology: topology.etcd,
    "haproxy": lambda topology: topology.haproxy,
    "patroni": lambda topology: tuple(f"patroni.{node}" for node in topology.pg),
    "operator": lambda _: ("operator",),
    "archive": lambda topology: tuple(f"archive.{node}" for node in topology.pg),
    "jobs": lambda topology: tuple(f"jobs.{node}" for node in topology.backup),
    "watch": lambda topology: (WATCH,) if topology.watch else (),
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
    # PgBouncer asks for a certificate and knows no authority: whatever is shown is refused.
    Listener(
        "pgbouncer",
        "pgbouncer",
        "front",
        "PGBOUNCER_PORT",
        Protocol.POSTGRES,
        "server",
        None,
        Demand.OPTIONAL,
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

"""Specify every certificate of the cluster; all are issued, delivered and checked from here.

A *plane* is a trust domain with its own certificate authority (CA); there are nine. A listener
accepts the clients of one plane only, so a certificate of one plane is useless in any other.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cache

from citadelle.model.parsing.network_variables import is_address
from citadelle.model.topology.layout import LOAD_BALANCERS, Topology
from citadelle.model.topology.roles import COPY, TOOLS, Role

PLANES = (
    "dcs-peer",
    "dcs-client",
    "rest",
    "tunnel",
    "server",
    "pg-client",
    "admin",
    "syslog",
    "backup",
)

# Each role trusts the CAs of these planes, to verify its peers.
TRUSTED = {
    Role.ETCD: ("dcs-peer", "dcs-client"),
    Role.PG: ("dcs-client", "rest", "server", "pg-client", "backup"),
    Role.GATEWAY: ("rest", "tunnel"),
    Role.HAPROXY: ("rest", "tunnel", "admin"),
    Role.PGBOUNCER: ("server",),
    Role.HOLDER: (),
    Role.GUARD: ("server",),
    Role.LOG: ("syslog",),
    Role.AGENT: ("backup",),
    Role.BACKUP: ("backup",),
    Role.JOBS: ("backup",),
    Role.MIRROR: (),
    Role.S3: (),
    Role.IMPORT: (),
    Role.VIP: (),
    Role.COPY: (),
    Role.METRICS: ("server", "admin"),
    Role.DISK: ("admin",),
    Role.WATCH: ("dcs-client", "rest", "admin"),
    Role.ALERTS: ("admin", "syslog"),
    Role.TOOLS: ("dcs-client", "rest", "server", "syslog"),
}

# Every etcd member's certificate also has this name, the only one that peers accept.
ETCD_PEER_NAME = "etcd-peer"
# This is the monitoring client's name: it may read metrics, and nothing else.
WATCH = "watch"


@dataclass(frozen=True)
class CertificateSpec:
    """One certificate to issue.

    ``common_name`` may be empty: on plane ``dcs-client`` it must be, because etcd takes a
    client's CN for a password-less login (etcd 3.5, ``AuthInfoFromTLS``).
    ``container`` reads it as ``/etc/citadelle/tls/<file>.crt`` and ``.key``.
    """

    plane: str
    name: str
    common_name: str
    dns: tuple[str, ...]
    ips: tuple[str, ...]
    server: bool
    client: bool
    container: str
    file: str


@cache
def certificates(topology: Topology) -> tuple[CertificateSpec, ...]:
    """Return every certificate of the cluster, in the order of the planes."""
    return (
        *_dcs(topology),
        *_rest(topology),
        *_tunnel(topology),
        *_server_plane(topology),
        *_pg_clients(topology),
        *_admin(topology),
        *_syslog(topology),
        *_backup(topology),
        *_watch(topology),
    )


def _dcs(topology: Topology) -> list[CertificateSpec]:
    rows = []
    for node in topology.etcd:
        names = (node, ETCD_PEER_NAME)
        rows.append(_server_and_client("dcs-peer", node, "", names, node, "dcs-peer"))
    # etcd's JSON gateway calls etcd with the server's certificate, which thus needs both usages and
    # no CN (see `CertificateSpec`).
    for node in topology.etcd:
        loop = ("localhost",)
        rows.append(
            _server_and_client(
                "dcs-client", node, "", (node, *loop), node, "dcs-server", ips=("127.0.0.1",)
            )
        )
    rows += [
        _client("dcs-client", f"patroni.{node}", "", node, "dcs-client") for node in topology.pg
    ]
    return [*rows, _client("dcs-client", "operator", "", TOOLS, "dcs-client")]


def _rest(topology: Topology) -> list[CertificateSpec]:
    rows = []
    for node in topology.pg:
        gateway = f"{node}-gw"
        loop = f"loopback.{node}"
        rows += [
            _server("rest", node, (node,), (), gateway, "rest-server"),
            _client("rest", f"gateway.{node}", f"gateway.{node}", gateway, "rest-client"),
            _server("rest", loop, (loop, "localhost"), ("127.0.0.1",), node, "rest-server"),
            _client("rest", f"patroni.{node}", f"patroni.{node}", node, "rest-client"),
        ]
    rows += [_client("rest", node, node, node, "rest-client") for node in topology.haproxy]
    return [*rows, _client("rest", "operator", "operator", TOOLS, "rest-client")]


def _tunnel(topology: Topology) -> list[CertificateSpec]:
    return [
        *(
            _server("tunnel", node, (node,), (), f"{node}-gw", "tunnel-server")
            for node in topology.pg
        ),
        *(_client("tunnel", node, node, node, "tunnel-client") for node in topology.haproxy),
    ]


def _server_plane(topology: Topology) -> list[CertificateSpec]:
    """Return the only certificates that applications see.

    PostgreSQL carries every name under which its clients reach HAProxy, because their TLS
    runs end to end through it.
    """
    dns, ips = _published(topology)
    balancers = (LOAD_BALANCERS, *topology.haproxy)
    return [
        *(_server("server", n, (n, *balancers, *dns), ips, n, "pg-server") for n in topology.pg),
        *(_server("server", n, (n, *dns), ips, n, "pgbouncer-server") for n in topology.pgbouncer),
        *(
            _server("server", COPY, (COPY, *dns), ips, f"{node}-{COPY}", "pg-server")
            for node in topology.backup
        ),
    ]


def _admin(topology: Topology) -> list[CertificateSpec]:
    """Return the certificates of HAProxy's administration pages.

    They are not in plane ``server``: with such a certificate and the same names, a compromised load
    balancer could impersonate PostgreSQL to the clients whose connections it carries.
    """
    dns, ips = _published(topology)
    return [_server("admin", n, (n, *dns), ips, n, "admin-server") for n in topology.haproxy]


def _syslog(topology: Topology) -> list[CertificateSpec]:
    """Return the syslog senders' certificates, and one for a collector that lacks its own."""
    name = topology.settings.certificate_name("syslog")
    return [
        _server("syslog", "collector", (name,), (), TOOLS, "collector"),
        *(_client("syslog", n, n, f"{n}-log", "syslog-client") for n in topology.keepers),
    ]


def _backup(topology: Topology) -> list[CertificateSpec]:
    """Return pgBackRest's certificates: each side has one as a server and one as a client."""
    rows = []
    for node in topology.pg if topology.backup else ():
        rows += [
            _server("backup", node, (node,), (), f"{node}-agent", "backup-server"),
            _client("backup", f"archive.{node}", f"archive.{node}", node, "backup-client"),
        ]
    for node in topology.backup:
        rows += [
            _server("backup", node, (node,), (), node, "backup-server"),
            _client("backup", f"jobs.{node}", f"jobs.{node}", f"{node}-jobs", "backup-client"),
        ]
    return rows


def _watch(topology: Topology) -> list[CertificateSpec]:
    """Return the certificates of the exporters, and of the monitoring node in each plane."""
    rows = [
        _server("admin", c.node, (c.node,), (), c.name, "metrics-server")
        for c in topology.containers
        if c.role in (Role.METRICS, Role.DISK)
    ]
    dns, ips = _published(topology)
    for node in topology.watch:
        home, loop = str(topology.address(node, "dcs")), f"loopback.{node}"
        client = watch_client(node)
        sender = f"alerts.{node}"
        rows += [
            _server("admin", node, (node, *dns), ips, node, "admin-server"),
            _server("admin", loop, (loop,), (), f"{node}-alerts", "alerts-server"),
            # etcd checks this address against the client's source address.
            replace(_client("dcs-client", client, "", node, "dcs-client"), ips=(home,)),
            _client("rest", client, WATCH, node, "rest-client"),
            _client("admin", client, WATCH, node, "admin-client"),
            _client("admin", sender, sender, f"{node}-alerts", "alerts-client"),
        ]
    return rows


def watch_client(node: str) -> str:
    """Return the name of a monitoring node's client certificates; they share a common name."""
    return WATCH if node == "watch1" else f"{WATCH}.{node}"


def _published(topology: Topology) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the names and the addresses under which clients reach the published ports."""
    extra = topology.settings.server_extra_names
    dns = ("localhost", *(name for name in extra if not is_address(name)))
    ips = ("127.0.0.1", *(name for name in extra if is_address(name)))
    if topology.several:
        found = (point.host for point in topology.endpoints)
        return dns, tuple(dict.fromkeys((*ips, *found, *filter(None, [topology.vip]))))
    if topology.settings.bind_address not in (*ips, "0.0.0.0"):  # noqa: S104  # compared only
        ips = (*ips, topology.settings.bind_address)
    return dns, ips


def _pg_clients(topology: Topology) -> list[CertificateSpec]:
    """Return the certificates of PostgreSQL's own clients: the CN is the database role."""
    s = topology.settings
    rows = []
    for node in topology.pg:
        rows += [
            _client("pg-client", f"replicator.{node}", s.replicator_user, node, "replicator"),
            _client("pg-client", f"rewind.{node}", s.rewind_user, node, "rewind"),
        ]
    return [
        *rows,
        *(
            _client("pg-client", n, s.pgbouncer_auth_user, n, "pg-client")
            for n in topology.pgbouncer
        ),
    ]


def _server_and_client(  # noqa: PLR0913  # a row of the table
    plane: str,
    name: str,
    common_name: str,
    dns: tuple[str, ...],
    container: str,
    file: str,
    *,
    ips: tuple[str, ...] = (),
) -> CertificateSpec:
    return CertificateSpec(plane, name, common_name, dns, ips, True, True, container, file)


def _server(
    plane: str,
    name: str,
    dns: tuple[str, ...],
    ips: tuple[str, ...],
    container: str,
    file: str,
) -> CertificateSpec:
    return CertificateSpec(plane, name, name, dns, ips, True, False, container, file)


def _client(plane: str, name: str, common_name: str, container: str, file: str) -> CertificateSpec:
    return CertificateSpec(plane, name, common_name, (name,), (), False, True, container, file)

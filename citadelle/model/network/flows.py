"""Define the flow table: the only connections that may cross a network of the cluster.

Tests, the documentation's flow matrix and the packet capture are derived from it.
"""

from __future__ import annotations

from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address

from citadelle.model.parsing.network_variables import is_address
from citadelle.model.topology import ATTACHED, Topology
from citadelle.model.topology.inventory import kind_of

# These ports speak PostgreSQL's protocol, in which an 8-byte SSLRequest asks for TLS.
POSTGRES_PORTS = ("PG_PORT", "HAPROXY_RW_PORT", "HAPROXY_RO_PORT", "PGBOUNCER_PORT", "IMPORT_PORT")
# These give, by network, the kind of an address that no node has. Inside a subnet, it is the tools
# container, a client or a log container; the second table is for the bridge and beyond. No such
# address belongs on `pool`, between HAProxy and PgBouncer.
UNASSIGNED_KINDS = {"dcs": "tools", "pg": "tools", "front": "client", "out": "pg"}
BRIDGE_KINDS = UNASSIGNED_KINDS | {"out": "collector"}
# These kinds may have any address: applications, and the site's own servers (logs, alerts...).
EXTERNAL_KINDS = ("client", "collector")


@dataclass(frozen=True)
class Flow:
    """An allowed connection: node kinds, network, port variable, encryption, authentication."""

    source: str
    target: str
    network: str
    port: str
    encryption: str
    proof: str

    @property
    def postgres(self) -> bool:
        """Tell whether PostgreSQL's negotiation may precede TLS."""
        return self.port in POSTGRES_PORTS

    def number(self, topology: Topology) -> int:
        """Return the TCP port that the settings give this flow."""
        return int(getattr(topology.settings, self.port.lower()))

    def collector(self, topology: Topology) -> str:
        """Return the address of the external server that this flow targets; it may be empty."""
        return str(getattr(topology.settings, self.port.lower().replace("_port", "_address")))


# Between machines, POOLED_PATH_BETWEEN_MACHINES decides whether this flow is used.
POOLED = Flow(
    "haproxy",
    "pg",
    "pg",
    "PG_PORT",
    "TLS server de bout en bout, verify-full",
    "certificat pg-client de PgBouncer + SCRAM",
)
FLOWS = (
    Flow("etcd", "etcd", "dcs", "ETCD_PEER_PORT", "mTLS dcs-peer", "certificat, nom imposé"),
    Flow(
        "pg",
        "etcd",
        "dcs",
        "ETCD_CLIENT_PORT",
        "mTLS dcs-client",
        "certificat + mot de passe, rôle limité au préfixe du cluster",
    ),
    Flow(
        "tools",
        "etcd",
        "dcs",
        "ETCD_CLIENT_PORT",
        "mTLS dcs-client",
        "certificat + mot de passe",
    ),
    Flow("haproxy", "pg", "pg", "PATRONI_REST_PORT", "mTLS rest", "nom du certificat + chemin"),
    Flow(
        "pg",
        "pg",
        "pg",
        "PATRONI_REST_PORT",
        "mTLS rest",
        "nom du certificat + chemin, Basic Auth pour modifier",
    ),
    Flow(
        "tools",
        "pg",
        "pg",
        "PATRONI_REST_PORT",
        "mTLS rest",
        "nom du certificat, Basic Auth pour modifier",
    ),
    Flow("tools", "pg", "pg", "PG_PORT", "TLS server, verify-full", "SCRAM (mesures)"),
    Flow("pg", "pg", "pg", "PG_PORT", "TLS server, verify-full", "certificat pg-client + SCRAM"),
    Flow("haproxy", "pg", "pg", "GATEWAY_PORT", "mTLS tunnel, PROXY v2 dedans", "certificat"),
    POOLED,
    Flow(
        "pgbouncer",
        "haproxy",
        "pool",
        "HAPROXY_RW_PORT",
        "TLS server de bout en bout, verify-full",
        "certificat pg-client + SCRAM",
    ),
    Flow(
        "pgbouncer",
        "haproxy",
        "pool",
        "HAPROXY_RO_PORT",
        "TLS server de bout en bout, verify-full",
        "certificat pg-client + SCRAM",
    ),
    Flow("client", "pgbouncer", "front", "PGBOUNCER_PORT", "TLS server", "SCRAM"),
    Flow("client", "haproxy", "front", "HAPROXY_RW_PORT", "TLS server de bout en bout", "SCRAM"),
    Flow("client", "haproxy", "front", "HAPROXY_RO_PORT", "TLS server de bout en bout", "SCRAM"),
    Flow(
        "client",
        "haproxy",
        "front",
        "HAPROXY_ADMIN_PORT",
        "HTTPS",
        "mot de passe (haché au repos)",
    ),
    Flow("pg", "backup", "pg", "BACKUP_PORT", "mTLS backup", "certificat, nom imposé"),
    Flow("backup", "pg", "pg", "BACKUP_AGENT_PORT", "mTLS backup", "certificat, nom imposé"),
    Flow("watch", "etcd", "dcs", "ETCD_METRICS_PORT", "mTLS dcs-client", "certificat"),
    Flow(
        "watch",
        "pg",
        "pg",
        "PATRONI_REST_PORT",
        "mTLS rest",
        "nom du certificat + chemin, mesures seules",
    ),
    Flow("watch", "pg", "pg", "PG_METRICS_PORT", "mTLS admin", "certificat"),
    Flow("watch", "pg", "pg", "MACHINE_METRICS_PORT", "mTLS admin", "certificat"),
    Flow("watch", "haproxy", "front", "HAPROXY_METRICS_PORT", "mTLS admin", "certificat"),
    Flow("watch", "pgbouncer", "front", "PGBOUNCER_METRICS_PORT", "mTLS admin", "certificat"),
    Flow("watch", "backup", "pg", "BACKUP_METRICS_PORT", "mTLS admin", "certificat"),
    Flow("client", "watch", "front", "WATCH_PORT", "HTTPS", "mot de passe (haché au repos)"),
    Flow("pg", "collector", "out", "SYSLOG_PORT", "mTLS syslog", "certificat, nom imposé"),
    Flow(
        "watch",
        "collector",
        "out",
        "ALERT_MAIL_PORT",
        "TLS ou STARTTLS",
        "certificat + mot de passe",
    ),
    Flow("watch", "collector", "out", "ALERT_WEBHOOK_PORT", "HTTPS", "certificat + jeton"),
    Flow("watch", "collector", "out", "ALERT_HEARTBEAT_PORT", "HTTPS", "certificat + chemin"),
    Flow("backup", "collector", "out", "BACKUP_COPY_PORT", "SSH (SFTP)", "clé SSH de chaque côté"),
    Flow("backup", "collector", "out", "BACKUP_S3_PORT", "HTTPS", "certificat + signature S3"),
    # These go through the relay container, which can reach nothing but its configured servers.
    *(
        Flow("pg", "collector", network, "IMPORT_PORT", "TLS de bout en bout", "SCRAM lié au TLS")
        for network in ("pg", "out")
    ),
    *(
        Flow("pg", "collector", net, "LDAP_PORT", "TLS ou STARTTLS", "certificat + mot de passe")
        for net in ("pg", "out")
    ),
)
# These only exist between two monitoring nodes, so a site with one needs no such port.
WATCH_PAIR_FLOWS = (
    Flow("watch", "watch", "pg", "ALERTS_PORT", "mTLS admin", "certificat"),
    Flow("watch", "watch", "pg", "ALERTS_PEER_PORT", "mTLS admin", "certificat"),
)
# DNS lookups only occur for servers given by name (model/network/dns_names.py). They are kept out
# of FLOWS, whose rows are all TCP, encrypted, and on ports set in .env.
DNS_PORT = 53
LOOKUPS = tuple(
    Flow(kind, "dns", "out", str(DNS_PORT), "aucun (UDP et TCP)", "aucune")
    for kind in ("pg", "watch", "backup")
)


def flows_of(topology: Topology) -> tuple[Flow, ...]:
    """Return the flows of a cluster: FLOWS, and those between its monitoring nodes."""
    if len(topology.watch) > 1:
        return (*FLOWS, *WATCH_PAIR_FLOWS)
    return FLOWS


def published(topology: Topology, kind: str) -> tuple[str, ...]:
    """Return the ports that a node of a kind publishes when there are several machines."""
    return tuple(dict.fromkeys(flow.port for flow in flows_of(topology) if flow.target == kind))


def external_servers(topology: Topology, kind: str) -> list[tuple[int, IPv4Address]]:
    """Return the port and address of each external server that this kind calls by IP address."""
    flows = (flow for flow in FLOWS if (flow.source, flow.target) == (kind, "collector"))
    found = ((flow.number(topology), flow.collector(topology)) for flow in flows)
    servers = [(port, IPv4Address(address)) for port, address in found if is_address(address)]
    return list(dict.fromkeys(servers))


@dataclass(frozen=True)
class Party:
    """One end of a connection; ``kind`` is as in FLOWS, or empty for an unexpected address."""

    name: str
    kind: str


def party(topology: Topology, network: str, address: IPv4Address | IPv6Address) -> Party:
    """Identify the node or other party that has an address on a network."""
    if network == "pg" and address == topology.address("import", "pg"):
        return Party("import", "collector")
    for node in topology.nodes:
        kind = kind_of(node)
        if network in ATTACHED[kind] and topology.address(node, network) == address:
            return Party(node, kind)
    kind = UNASSIGNED_KINDS.get(network, "")
    host = BRIDGE_KINDS.get(network, "")
    if address == topology.gateway_address(network):
        return Party("machine", host)
    if address in topology.subnets[network]:
        return Party(kind or str(address), kind)
    return Party(str(address), host if host in EXTERNAL_KINDS else "")


def match(topology: Topology, network: str, source: str, target: str, port: int) -> Flow | None:
    """Return the row of the table for a connection between two kinds, or None."""
    return next(
        (
            flow
            for flow in flows_of(topology)
            if (flow.network, flow.source, flow.target) == (network, source, target)
            and flow.number(topology) == port
        ),
        None,
    )


def ports(topology: Topology) -> frozenset[int]:
    """Return every TCP port that some flow of the table goes to."""
    return frozenset(flow.number(topology) for flow in flows_of(topology))

"""Compute, from the topology, the variables that each role's templates receive."""

from __future__ import annotations

from collections.abc import Callable
from ipaddress import IPv4Address

from citadelle.base import workspace
from citadelle.model.network import dns_names, ldap_auth, listeners, nat, pools, timeouts, vip
from citadelle.model.network.flows import POOLED, flows_of
from citadelle.model.network.listeners import LISTENERS, Listener, listeners_of
from citadelle.model.parsing import hba_lines
from citadelle.model.parsing.variables import ALL_TABLES
from citadelle.model.settings import backup_processes, preload, tuning
from citadelle.model.topology import LOAD_BALANCERS, Topology, kept_logs
from citadelle.model.topology.certificate_specs import ETCD_PEER_NAME, WATCH, certificates
from citadelle.model.topology.inventory import kind_of, possible_names
from citadelle.model.topology.roles import Container, Role
from citadelle.shared.name_resolution import MARK

# For each listener of a pod: the connections that its packet filter allows from each node of the
# flow table, and from all other addresses together. A node needs a few health checks or calls at a
# time, or ten WAL senders and a base backup; the settings decide for the load balancers'
# sessions. The other addresses are the operator's tools:
# `invoke bench --many` opens a hundred clients.
CONNECTION_LIMITS = {
    "rest": (30, 30),
    "postgresql": (40, 110),
    "tunnel": (None, 30),
    "etcd-client": (30, 30),
    "etcd-peer": (30, 10),
    "archive": (24, 10),
    "agent": (20, 10),
    # Prometheus makes one scrape at a time; each browser opens six connections.
    **dict.fromkeys(("etcd-metrics", "pg-metrics", "machine-metrics", "backup-metrics"), (5, 10)),
    "watch": (None, 100),
    **dict.fromkeys(("alerts", "alerts-peer"), (20, 10)),
}
# The operator's machine's limit at each listener: enough for `status`, the audit and the tests.
OPERATOR_SHARE = 40
# The limit of one address at a web page: enough for several browsers behind a proxy.
BROWSER_SHARE = 20
# This alert always fires, for an outside tool; docker/watch/page leaves it out.
HEARTBEAT = "SupervisionVivante"


def variables(topology: Topology, container: Container) -> dict[str, object]:
    """Return the template variables of a container."""
    return _common(topology, container) | _SPECIFIC[container.role](topology, container)


def _common(topology: Topology, container: Container) -> dict[str, object]:
    values: dict[str, object] = {
        "s": topology.settings,
        "pg_shared": tuning.shared(topology.settings),
        "backup_processes": backup_processes.bounds(topology.settings),
        "node_libraries": preload.on_nodes(topology.settings),
        "copy_libraries": preload.on_copies(topology.settings),
        "node": container.node,
        "etcd": topology.etcd,
        "pg": topology.pg,
        "haproxy": topology.haproxy,
        "direct": topology.direct_connections,
        "sessions": pools.session_capacity(topology),
        "direct_per_address": topology.direct_per_address,
        "probes": timeouts.node_probes(topology.settings),
        "overload_seconds": timeouts.overload_seconds(topology.settings),
        "probe_seconds": timeouts.NODE_PROBE_SECONDS,
        "mark": MARK if dns_names.named_servers(topology, container) else None,
    }
    if container.role is not Role.TOOLS:
        values["dc"] = topology.datacenter(container.node)
    return values


def _etcd(topology: Topology, container: Container) -> dict[str, object]:
    return {
        "address": topology.address(container.node, "dcs"),
        "members": topology.etcd,
        "peer_name": ETCD_PEER_NAME,
    }


def _pg(topology: Topology, container: Container) -> dict[str, object]:

    def distance(member: str) -> tuple[bool, bool, bool]:
        """Sort first the members that fail with this node, then the one with the same number."""
        own = container.node
        apart = topology.machine(member) != topology.machine(own)
        return apart, not topology.share_rack(member, own), member[-1] != own[-1]

    return {
        "etcd": sorted(topology.etcd, key=distance),
        "address": topology.address(container.node, "pg"),
        "pods": [topology.address(node, "pg") for node in topology.pg],
        "members": possible_names("pg"),
        "poolers": topology.tunnelled_addresses(),
        "balancers": topology.balancer_addresses(),
        "extra": hba_lines.without_bridge(topology.settings.pg_hba_extra, topology.bridge_within),
        "pooled_extra": hba_lines.for_balancers(
            topology.settings.pg_hba_extra,
            [topology.address(node, "pool") for node in topology.pgbouncer],
            topology.balancer_addresses(),
        ),
        "pool": topology.subnets["pool"],
        "sync_priority": topology.sync_priority(container.node),
        "priority": topology.priority(container.node),
        "repository": topology.backup,
        "audited": audited(topology),
        "ciphers": listeners.TLS12_CIPHERS,
        "chosen": tuning.local(topology.settings),
        "ldap": ldap_auth,
        "accesses": topology.settings.catalog.accesses(),
        "bridge_within": topology.bridge_within,
    }


def audited(topology: Topology) -> list[str]:
    """Return the classes of statements that pgAudit logs for every role."""
    wanted = {"read": topology.settings.trace_reads, "write": topology.settings.trace_writes}
    everywhere = [name for name, tables in wanted.items() if tables == (ALL_TABLES,)]
    return ["ddl", "role", *everywhere, *(["function"] if any(wanted.values()) else [])]


def _gateway(topology: Topology, container: Container) -> dict[str, object]:
    pods = [topology.address(node, net) for node in possible_names("pg") for net in ("dcs", "pg")]
    return {
        "address": topology.address(container.node, "pg"),
        "members": possible_names("pg"),
        "watcher": WATCH,
        "forbidden": [*pods, *(topology.address(node, "dcs") for node in possible_names("etcd"))],
        "poolers": topology.tunnelled_addresses(),
    }


def _pause_container(topology: Topology, container: Container) -> dict[str, object]:
    kind = kind_of(container.node)
    listeners = [listener for listener in listeners_of(topology) if listener.kind == kind]
    return {
        "listeners": [
            _listener_limits(topology, listener, container.node) for listener in listeners
        ],
        "nat": nat.rules(topology, container.node),
        "machine": topology.gateway_address(listeners[0].network),
        "share": OPERATOR_SHARE,
        "ldap_waiting": ldap_auth.max_pending_logins(topology) if kind == "pg" else 0,
        "relay": topology.address("import", "pg"),
        "only_from": topology.only_from if kind == "watch" else None,
    }


def _listener_limits(topology: Topology, listener: Listener, own: str) -> dict[str, object]:
    """Return the nodes that the flow table allows at a listener, and their connection limits."""
    flows = [
        flow
        for flow in flows_of(topology)
        if (flow.target, flow.port) == (listener.kind, listener.port)
    ]
    sources = {flow.source for flow in flows if flow is not POOLED}
    nodes = [node for node in topology.nodes if kind_of(node) in sources and node != own]
    balancers = topology.haproxy if POOLED in flows else ()
    each, others = CONNECTION_LIMITS[listener.name]
    if each and listener.name in ("archive", "agent"):
        # Each process of pgBackRest opens a connection.
        each = backup_processes.bounds(topology.settings).scaled(each)
    if each:
        # Beyond four nodes, the allowance of four is shared among them.
        each = 4 * each // max(4, len(nodes))
    return {
        "name": listener.name,
        "port": getattr(topology.settings, listener.port.lower()),
        "nodes": nodes,
        "addresses": list(dict.fromkeys(topology.seen(n, listener.network, own) for n in nodes)),
        "balancers": [topology.seen(node, listener.network, own) for node in balancers],
        "each": each or topology.settings.tunnel_connections,
        "others": others,
        "browser": BROWSER_SHARE if listener.service else None,
    }


def _haproxy(topology: Topology, container: Container) -> dict[str, object]:
    front = topology.address(container.node, "front")
    machine = topology.machine(container.node)
    far = [node for node in topology.pgbouncer if topology.machine(node) != machine]
    return {
        "far": [topology.seen(node, "pool", container.node) for node in far],
        "front": front,
        "only_from": topology.only_from,
        "watchers": _scrapers(topology, container.node),
        "pool": topology.address(container.node, "pool"),
        "poolers": [topology.address(node, "pool") for node in topology.pgbouncer],
        "address": {n: topology.seen(n, "pg", container.node) for n in topology.pg},
        "first": topology.reads_first(container.node),
        "straight": [node for node in topology.pg if topology.skips_tunnel(container.node, node)],
    }


def _scrapers(topology: Topology, node: str) -> list[IPv4Address]:
    """Return the addresses from which a node's metrics are scraped."""
    return [topology.seen(name, "front", node) for name in topology.watch]


def _pgbouncer(topology: Topology, container: Container) -> dict[str, object]:
    return {
        "front": topology.address(container.node, "front"),
        "machine": topology.gateway_address("front"),
        "upstream": LOAD_BALANCERS,
        "accesses": topology.settings.catalog.accesses(),
        "bridge_within": topology.bridge_within,
        "entries": pools.entries(topology),
        "reset_query": pools.RESET_QUERY,
        "protocols": listeners.pooler_tls_protocols(topology.settings),
        "ciphers": listeners.TLS12_CIPHERS,
        "balancers": _balancers(topology, container.node),
    }


def _import(topology: Topology, _container: Container) -> dict[str, object]:
    rows = dns_names.relayed(topology.settings).items()
    servers = {relay: server for relay, server in rows if not dns_names.is_name(server[0])}
    # Future nodes are included, or this container's node would restart for each one that joins.
    pods = [topology.address(node, "pg") for node in possible_names("pg")]
    return {"pods": pods, "servers": servers}


def _guard(topology: Topology, container: Container) -> dict[str, object]:
    """Return the allowed clients, and the load balancers among which the filter chooses."""
    own = container.node
    return {
        "only_from": topology.only_from,
        "watchers": _scrapers(topology, own),
        "upstream": LOAD_BALANCERS,
        "nat": nat.rules(topology, own),
        "balancers": _balancers(topology, own),
    }


def _balancers(topology: Topology, pooler: str) -> dict[str, IPv4Address]:
    """Return the address of each load balancer, in the order that a pooler prefers them."""
    return {node: topology.seen(node, "pool", pooler) for node in topology.balancers_of(pooler)}


def _nothing(_topology: Topology, _container: Container) -> dict[str, object]:
    return {}


def _backup(topology: Topology, container: Container) -> dict[str, object]:
    """Return pgBackRest's listen address, its clients, and the PostgreSQL hosts, nearest first."""
    clients = [name for d in LISTENERS if d.guard is container.role for name in d.served(topology)]
    near = topology.datacenter(container.node)
    return {
        "address": topology.address(container.node, "pg"),
        "clients": clients,
        "hosts": sorted(topology.pg, key=lambda node: topology.datacenter(node) != near),
        "version": workspace.version(),
    }


def _metrics(topology: Topology, container: Container) -> dict[str, object]:
    """Return the kind of the node and the address on which its exporter listens."""
    kind = kind_of(container.node)
    network = "front" if kind == "pgbouncer" else "pg"
    return {"kind": kind, "address": topology.address(container.node, network)}


# The scrape jobs of each kind of node: name, port, plane and interval in seconds. The interval is
# short where a failover or a lost site shows. It is longer for HAProxy, whose metrics are large,
# and for PostgreSQL, whose log grows with each scrape.
JOBS = {
    "pg": (
        ("patroni", "patroni_rest_port", "rest", 2),
        ("postgresql", "pg_metrics_port", "admin", 60),
        ("machine", "machine_metrics_port", "admin", 15),
        ("passerelle", "patroni_rest_port", "rest", 15),
    ),
    "etcd": (("etcd", "etcd_metrics_port", "dcs-client", 5),),
    "haproxy": (("haproxy", "haproxy_metrics_port", "admin", 5),),
    "pgbouncer": (("pgbouncer", "pgbouncer_metrics_port", "admin", 2),),
    "backup": (("depot", "backup_metrics_port", "admin", 15),),
}


def _watch(topology: Topology, container: Container) -> dict[str, object]:
    """Return Prometheus's scrape jobs, their targets and its client certificates."""
    jobs = [
        (name, getattr(topology.settings, port), plane, seconds, topology.inventory.of(kind))
        for kind, rows in JOBS.items()
        for name, port, plane, seconds in rows
    ]
    own = [c for c in certificates(topology) if c.container == container.name and c.client]
    return _watch_pair(topology, container) | {
        "jobs": jobs,
        "files": {certificate.plane: certificate.file for certificate in own},
        "machine": topology.machine(container.node).name,
    }


def _alerts(topology: Topology, container: Container) -> dict[str, object]:
    """Return the URL of the monitoring page, to which alerts link."""
    page = topology.endpoint("watch", container.node).page
    return _watch_pair(topology, container) | {"page": page}


def _watch_pair(topology: Topology, container: Container) -> dict[str, object]:
    """Return the other monitoring node, and the name of the alert that always fires."""
    peers = topology.watch_peers(container.node)
    return {
        "peers": [topology.inventory.node(peer) for peer in peers],
        "peer_addresses": {peer: topology.address(peer, "pg") for peer in peers},
        "heartbeat": HEARTBEAT,
    }


def _tools(topology: Topology, _container: Container) -> dict[str, object]:
    hosts = (*topology.haproxy, *topology.pgbouncer, *topology.pg)
    return {"hosts": hosts, "members": topology.pg, "keepers": topology.keepers}


_SPECIFIC: dict[Role, Callable[[Topology, Container], dict[str, object]]] = {
    Role.ETCD: _etcd,
    Role.PG: _pg,
    Role.GATEWAY: _gateway,
    Role.HAPROXY: _haproxy,
    Role.PGBOUNCER: _pgbouncer,
    Role.HOLDER: _pause_container,
    Role.GUARD: _guard,
    Role.VIP: lambda topology, container: vip.template_values(topology, container.node),
    Role.LOG: lambda topology, container: {"sources": kept_logs.sources(topology, container.node)},
    Role.AGENT: _backup,
    Role.BACKUP: _backup,
    Role.JOBS: _backup,
    Role.MIRROR: lambda _t, _c: {"kind": "sftp"},
    Role.S3: lambda _t, _c: {"kind": "s3"},
    Role.IMPORT: _import,
    Role.COPY: _nothing,
    **dict.fromkeys((Role.METRICS, Role.DISK), _metrics),
    Role.WATCH: _watch,
    Role.ALERTS: _alerts,
    Role.TOOLS: _tools,
}

"""The privileges, networks, ports and mounts that each container must have, given the topology."""

from __future__ import annotations

from dataclasses import dataclass, replace

from citadelle.deploy import delivery, images
from citadelle.model.network import dns_names
from citadelle.model.network.flows import flows_of
from citadelle.model.topology import Topology, kept_logs
from citadelle.model.topology.disk_layout import GAUGES, gauges
from citadelle.model.topology.inventory import kind_of
from citadelle.model.topology.roles import EGRESS_ROLES, UID, Container, Role
from citadelle.shared.data_paths import DATA, WAL_DISK
from citadelle.shared.log_paths import POSTGRESQL_LOG
from citadelle.shared.markers import MARKERS
from citadelle.shared.name_resolution import RESOLVER_UID
from citadelle.shared.pooler import SOCKET_DIRECTORY
from citadelle.shared.repository_layout import COPIES_PATH, REPOSITORY_PATH

# This maps each capability's name in Compose to its number (linux/capability.h).
CAPABILITIES = {
    "SETGID": 6,
    "SETUID": 7,
    "SETPCAP": 8,
    "NET_ADMIN": 12,
    "NET_RAW": 13,
}
NONE: frozenset[str] = frozenset()
NOBODY = 65534
CONF = "/etc/citadelle"
ARCHIVES, BACKUPS, DRILL = (f"{REPOSITORY_PATH}/{part}" for part in ("archive", "backup", "drill"))


@dataclass(frozen=True)
class Privileges:
    """The privileges of one kind of container.

    ``account`` is the user that the engine starts it as. ``processes`` holds the uid and the
    capabilities of the processes that run afterwards, and ``bounding`` is their bounding set.
    ``tmpfs`` lists where they may write besides their data. ``health`` is false for a container
    that needs no health check.
    """

    stage: str
    account: str
    processes: frozenset[tuple[int, frozenset[str]]]
    added: frozenset[str] = NONE
    bounding: frozenset[str] = NONE
    tmpfs: frozenset[str] = frozenset()
    health: bool = True
    # The container uses the host's network; the programs that it starts inherit its capabilities.
    host_network: bool = False
    ambient: bool = False


def _unprivileged(role: Role) -> frozenset[tuple[int, frozenset[str]]]:
    """Return the ``processes`` of a container that runs as its role's user, with no capability."""
    return frozenset({(UID[role], NONE)})


_GATEWAY = frozenset({"NET_RAW", "SETUID", "SETGID"})
_VRRP = frozenset({"NET_ADMIN", "NET_RAW"})
# A pause container starts as root to set routes or a packet filter, then sleeps as nobody, with no
# capability.
_PAUSE = Privileges(
    "pod",
    "",
    frozenset({(NOBODY, NONE)}),
    added=frozenset({"NET_ADMIN", "SETUID", "SETGID", "SETPCAP"}),
    health=False,
)
# The container stops when its process does, so it needs no health check.
_PGBACKREST = Privileges(
    "pg",
    "pgbackrest",
    _unprivileged(Role.BACKUP),
    tmpfs=frozenset({"/tmp"}),  # noqa: S108  # a tmpfs there
    health=False,
)
_PROMETHEUS = Privileges("watch", "prometheus", _unprivileged(Role.WATCH), health=False)
PRIVILEGES: dict[str, Privileges] = {
    Role.ETCD: Privileges("etcd", "etcd", _unprivileged(Role.ETCD)),
    Role.PG: Privileges(
        "pg",
        "postgres",
        _unprivileged(Role.PG),
        tmpfs=frozenset({"/run/postgresql", MARKERS, "/tmp"}),  # noqa: S108  # a tmpfs there
    ),
    # The master runs as root to read the keys; the worker keeps only what `usesrc` needs.
    Role.GATEWAY: Privileges(
        "haproxy",
        "0",
        frozenset({(0, _GATEWAY), (UID[Role.GATEWAY], frozenset({"NET_RAW"}))}),
        added=_GATEWAY,
        bounding=_GATEWAY,
        tmpfs=frozenset({"/run/haproxy"}),
    ),
    Role.HAPROXY: Privileges(
        "haproxy", "haproxy", _unprivileged(Role.HAPROXY), tmpfs=frozenset({"/run/haproxy"})
    ),
    Role.PGBOUNCER: Privileges(
        "pgbouncer", "pgbouncer", _unprivileged(Role.PGBOUNCER), tmpfs=frozenset({SOCKET_DIRECTORY})
    ),
    # The container stops as soon as one of its tasks fails, so it needs no health check.
    Role.LOG: replace(_PAUSE, stage="log", processes=_unprivileged(Role.LOG)),
    Role.AGENT: _PGBACKREST,
    Role.BACKUP: _PGBACKREST,
    Role.JOBS: _PGBACKREST,
    **dict.fromkeys(
        (Role.MIRROR, Role.S3),
        replace(
            _PAUSE,
            stage="mirror",
            processes=_unprivileged(Role.MIRROR),
            tmpfs=frozenset({"/tmp"}),  # noqa: S108  # a tmpfs there
        ),
    ),
    Role.COPY: Privileges(
        "pg",
        "postgres",
        _unprivileged(Role.COPY),
        tmpfs=frozenset({"/run/postgresql", "/tmp"}),  # noqa: S108  # a tmpfs there
        health=False,
    ),
    Role.IMPORT: _PAUSE,
    # keepalived keeps the capabilities for addresses and raw packets; the endpoint check has none.
    Role.VIP: Privileges(
        "vip",
        "",
        _unprivileged(Role.VIP) | {(UID[Role.VIP], _VRRP)},
        added=_PAUSE.added | _VRRP,
        bounding=_VRRP,
        tmpfs=frozenset({"/run/keepalived"}),
        health=False,
        host_network=True,
        ambient=True,
    ),
    Role.GUARD: _PAUSE,
    Role.HOLDER: _PAUSE,
    **dict.fromkeys((Role.METRICS, Role.DISK, Role.WATCH, Role.ALERTS), _PROMETHEUS),
}


@dataclass(frozen=True)
class Expected:
    """The expected state of one container; ``pod`` names the one whose network it shares."""

    name: str
    rights: Privileges
    image: str
    pod: str | None
    networks: frozenset[str]
    ports: frozenset[tuple[int, str, int]]
    mounts: frozenset[tuple[str, str, bool]]


def expected_containers(topology: Topology) -> tuple[Expected, ...]:
    """Return the expected state of every container of the topology."""
    names = {c.name for c in topology.containers}
    rows = []
    for container in topology.containers:
        name, kind, node = container.name, container.role, container.node
        apart = kind in (*EGRESS_ROLES, Role.COPY, Role.VIP)
        shares = not apart and f"{node}-net" in names - {name}
        pod = f"{node}-net" if shares else None
        rows.append(
            Expected(
                name,
                _rights(topology, container),
                images.name(topology, PRIVILEGES[kind].stage),
                pod,
                frozenset() if pod else _networks(topology, kind, node),
                frozenset() if pod or apart else _ports(topology, node),
                _mounts(topology, container),
            )
        )
    return tuple(rows)


def _rights(topology: Topology, container: Container) -> Privileges:
    """Return a role's privileges, plus any DNS resolver's: NET_ADMIN, but none for its lookups."""
    rights = PRIVILEGES[container.role]
    if not dns_names.named_servers(topology, container):
        return rights
    resolver = {(RESOLVER_UID, held) for held in (frozenset({"NET_ADMIN"}), NONE)}
    return replace(rights, processes=rights.processes | resolver)


def _networks(topology: Topology, kind: str, node: str) -> frozenset[str]:
    if kind in (Role.COPY, Role.VIP):
        return frozenset()
    if kind is Role.IMPORT:
        return frozenset({"out", "pg"})
    return frozenset({"out"} if kind in EGRESS_ROLES else topology.networks(kind_of(node)))


def _ports(topology: Topology, node: str) -> frozenset[tuple[int, str, int]]:
    """Return (container port, host address, host port) for each port that a node publishes."""
    s = topology.settings
    if topology.several:  # the ports that the other machines use are published too
        address = topology.machine(node).address
        numbers = {f.number(topology) for f in flows_of(topology) if f.target == kind_of(node)}
        return frozenset((number, address, number) for number in numbers)
    inside = {
        "rw": s.haproxy_rw_port,
        "ro": s.haproxy_ro_port,
        "admin": s.haproxy_admin_port,
        "pooled": s.pgbouncer_port,
        "watch": s.watch_port,
    }
    return frozenset(
        (inside[e.service], s.bind_address, e.port) for e in topology.endpoints if e.node == node
    )


def _mounts(topology: Topology, container: Container) -> frozenset[tuple[str, str, bool]]:
    """Return (volume, mount point, writable) for each of a container's volumes.

    The backup agent and the metrics exporter only read the data. The repository server only reads
    the backups, and the restore drill only reads the backups and the WAL archive.
    """
    name, role, node = container.name, container.role, container.node
    log = f"log-{name.removesuffix('-log')}"
    volumes = {
        f"conf-{name}": (CONF, False),
        f"data-{name}": (DATA, True),
        log: (POSTGRESQL_LOG, True),
    }
    volumes |= kept_logs.mounts(topology, container)
    if role in (Role.AGENT, Role.METRICS):
        volumes[f"data-{node}"] = (DATA, False)
    if role is Role.ALERTS:
        volumes[f"silences-{node}"] = (DATA, True)
    if role in (Role.PG, Role.AGENT):
        volumes[f"wal-{node}"] = (WAL_DISK, role is Role.PG)
    if role in (Role.METRICS, Role.DISK):
        volumes |= {name: (f"{GAUGES}/{v}", False) for name, v in gauges(topology, node).items()}
    if role in (Role.COPY, Role.JOBS):
        volumes[f"drill-{node}"] = (DRILL, role is Role.COPY)
    if role in (Role.BACKUP, Role.JOBS, Role.MIRROR, Role.S3, Role.COPY):
        volumes[f"archive-{node}"] = (ARCHIVES, role in (Role.BACKUP, Role.JOBS))
    if role in (Role.BACKUP, Role.JOBS, Role.DISK, Role.MIRROR, Role.S3, Role.COPY):
        volumes[f"backup-{node}"] = (BACKUPS, role is Role.JOBS)
    if role in (Role.JOBS, Role.MIRROR, Role.S3):
        volumes[f"copies-{node}"] = (COPIES_PATH, role is not Role.JOBS)
    prefix, known = f"{topology.settings.cluster_name}_", delivery.volumes(topology)
    return frozenset(
        (topology.there(f"{prefix}{v}", node), *at) for v, at in volumes.items() if v in known
    )

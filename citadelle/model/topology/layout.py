"""Place a cluster's containers on its machines and networks, and give them their addresses."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from ipaddress import IPv4Address, IPv4Network

from citadelle.model.settings import Settings
from citadelle.model.topology.endpoints import Endpoint, published_endpoints
from citadelle.model.topology.inventory import Inventory, LocatedName, Machine, kind_of
from citadelle.model.topology.roles import COPY, OPERATOR, Container, Role

# This covers PostgreSQL's eight reserved connections (config/patroni/patroni.yml.j2) and a margin.
PG_RESERVED = 10
# All load balancers share this name, because PgBouncer compares the whole `host=` with the
# certificate: a list of two names would never match (seen with 1.24.1).
LOAD_BALANCERS = "haproxy"

NETWORKS = ("dcs", "pg", "pool", "front", "out")
# By design, PgBouncer cannot reach etcd or a PostgreSQL pod, and etcd cannot reach PostgreSQL.
ATTACHED = {
    "etcd": ("dcs",),
    "pg": ("dcs", "pg"),
    "haproxy": ("pg", "pool", "front"),
    "pgbouncer": ("pool", "front"),
    "backup": ("pg",),
    # It scrapes each kind on that kind's network, serves only its page, and sends alerts by `out`.
    "watch": ("dcs", "pg", "front", "out"),
    "tools": ("dcs", "pg", "front"),
    # This is the relay to external servers, such as the source of an import.
    "import": ("pg",),
}
# Last byte of the first node of each kind; .1 is the bridge's own address.
FIRST_HOST = {"etcd": 11, "pg": 21, "haproxy": 31, "pgbouncer": 41, "tools": 51, "backup": 61}
FIRST_HOST |= {"watch": 71, "import": 81}


def address_share(direct: int) -> int:
    """Return the most direct connections that one address gets, leaving some for others."""
    return 3 * direct // 4


@dataclass(frozen=True)
class Absence:
    """What a command does without (observe/absence.py). No rendered file depends on it."""

    # These are nodes, or single containers of a node.
    names: frozenset[str] = frozenset()
    # This is the error of each unreachable machine.
    silent: Mapping[str, str] = field(default_factory=dict)
    after_takeover: bool = False

    @property
    def command(self) -> str:
        """The command that brings these nodes level once they are back."""
        return "invoke dr.failback" if self.after_takeover else "invoke up"

    def __str__(self) -> str:
        return ", ".join(sorted(self.names or self.silent))


@dataclass(frozen=True)
class Topology:
    """Addresses, datacentres and ports of one cluster."""

    settings: Settings
    inventory: Inventory
    # The operator's tools run on this machine; by default, on that of the first PostgreSQL node.
    tools_on: Machine | None = None
    absence: Absence = field(default_factory=Absence, compare=False)

    def is_present(self, name: str) -> bool:
        """Tell whether the running command may use a node or a container."""
        if name == OPERATOR.name:
            return self.machine(name) in self.reachable
        return self.absence.names.isdisjoint((name, name.partition("-")[0]))

    def present(self, names: Iterable[str]) -> tuple[str, ...]:
        """Return those of these nodes or containers that are not absent."""
        return tuple(filter(self.is_present, names))

    @property
    def reachable(self) -> tuple[Machine, ...]:
        """The servers, except those that the running command has found silent."""
        return tuple(one for one in self.machines if one.name not in self.absence.silent)

    @property
    def lacks_postgresql(self) -> bool:
        """Whether a PostgreSQL node is absent."""
        return self.present(self.pg) != self.pg

    def of(self, kind: str) -> tuple[str, ...]:
        """Return the nodes of one kind, by number."""
        return tuple(node.name for node in self.inventory.of(kind))

    @property
    def etcd(self) -> tuple[str, ...]:
        """The members of etcd."""
        return self.of("etcd")

    @property
    def pg(self) -> tuple[str, ...]:
        """The PostgreSQL nodes."""
        return self.of("pg")

    @property
    def haproxy(self) -> tuple[str, ...]:
        """The load balancers."""
        return self.of("haproxy")

    @property
    def pgbouncer(self) -> tuple[str, ...]:
        """The poolers."""
        return self.of("pgbouncer")

    @property
    def backup(self) -> tuple[str, ...]:
        """The node that keeps the backups, if there is one."""
        return self.of("backup")

    @property
    def watch(self) -> tuple[str, ...]:
        """The monitoring nodes: none, one or two."""
        return self.of("watch")

    def watch_peers(self, node: str) -> tuple[str, ...]:
        """Return the other monitoring node, if there is one."""
        return tuple(other for other in self.watch if other != node)

    @property
    def vip(self) -> str:
        """The virtual address, without its mask; empty when there is none."""
        return str(self.settings.virtual_address.ip) if self.settings.virtual_address else ""

    @property
    def vip_nodes(self) -> tuple[str, ...]:
        """The load balancers whose machine may hold the VIP: it is in its subnet, with a pooler."""
        if (wanted := self.settings.virtual_address) is None:
            return ()
        pooling = (machine for machine in map(self.machine, self.pgbouncer) if machine.address)
        able = {machine for machine in pooling if IPv4Address(machine.address) in wanted.network}
        return tuple(node for node in self.haproxy if self.machine(node) in able)

    @property
    def nodes(self) -> tuple[str, ...]:
        """Every node, in the order in which a cluster starts."""
        return tuple(node.name for node in self.inventory.nodes)

    def keeper(self, node: str) -> str:
        """Return the node whose `-log` container keeps this node's logs.

        It is a PostgreSQL node of the same machine, if possible of the same datacentre, with which
        it stops. A machine without one has a keeper beside its first etcd, HAProxy or PgBouncer.
        """
        able = (*self.pg, *self.etcd, *self.haproxy, *self.pgbouncer)
        near = [one for one in able if self.machine(one) == self.machine(node)]
        servers = [one for one in near if one in self.pg]
        same = [one for one in servers if self.datacenter(one) == self.datacenter(node)]
        return node if node in self.pg else (same or servers or near)[0]

    @cached_property
    def keepers(self) -> tuple[str, ...]:
        """The nodes that have a `-log` container, the PostgreSQL nodes first."""
        logged = (*self.pg, *self.etcd, *self.haproxy, *self.pgbouncer)
        return tuple(dict.fromkeys(map(self.keeper, logged)))

    @cached_property
    def containers(self) -> tuple[Container, ...]:
        """Every long-lived container; a pause container comes before those in its network."""
        pods = (*self.etcd, *self.pg, *self.backup, *self.watch)
        measured = (*self.pg, *self.pgbouncer) if self.watch else ()
        mirrored = self.backup if self.settings.backup_copy_address else ()
        locked = self.backup if self.settings.backup_s3_address else ()
        restores = self.settings.backup_drill or self.settings.catalog.archived
        drilled = self.backup if restores else ()
        # Each machine has one relay, always at the same address, so the primary always has one.
        beside = {self.machine(name): name for name in reversed(self.pg)}
        outward = self.settings.import_address or self.settings.catalog.foreign
        outward = outward or self.settings.ldap_address
        leading = sorted(beside.values()) if outward else ()
        apart = [name for name in self.keepers if name not in self.pg]
        return (
            *(Container(f"{name}-net", Role.HOLDER, name) for name in pods),
            *(Container(name, Role.ETCD, name) for name in self.etcd),
            *(Container(name, Role.PG, name) for name in self.pg),
            *(Container(f"{name}-gw", Role.GATEWAY, name) for name in self.pg),
            *(Container(f"{name}-log", Role.LOG, name) for name in self.pg),
            *(Container(f"{name}-import", Role.IMPORT, name) for name in leading),
            *(Container(f"{name}-agent", Role.AGENT, name) for name in self.pg if self.backup),
            *(Container(name, Role.BACKUP, name) for name in self.backup),
            *(Container(f"{name}-jobs", Role.JOBS, name) for name in self.backup),
            *(Container(f"{name}-mirror", Role.MIRROR, name) for name in mirrored),
            *(Container(f"{name}-s3", Role.S3, name) for name in locked),
            *(Container(f"{name}-drill", Role.COPY, name) for name in drilled),
            *(Container(name, Role.HAPROXY, name) for name in self.haproxy),
            *(Container(f"{name}-net", Role.GUARD, name) for name in self.pgbouncer),
            *(Container(name, Role.PGBOUNCER, name) for name in self.pgbouncer),
            *(Container(f"{name}-log", Role.LOG, name) for name in apart),
            *(Container(f"{name}-vip", Role.VIP, name) for name in self.vip_nodes),
            *(Container(f"{name}-metrics", Role.METRICS, name) for name in measured),
            *(Container(f"{name}-metrics", Role.DISK, name) for name in self.backup if self.watch),
            *(Container(name, Role.WATCH, name) for name in self.watch),
            *(Container(f"{name}-alerts", Role.ALERTS, name) for name in self.watch),
        )

    @property
    def container_names(self) -> tuple[str, ...]:
        """The containers' names, without the cluster prefix."""
        return tuple(c.name for c in self.containers)

    @property
    def consumers(self) -> tuple[Container, ...]:
        """Every container that reads delivered files, including those of a single command."""
        copy = (Container(f"{node}-{COPY}", Role.COPY, node) for node in self.backup)
        return (*self.containers, OPERATOR, *copy)

    @property
    def gateways(self) -> tuple[str, ...]:
        """The gateway containers of the PostgreSQL pods."""
        return tuple(c.name for c in self.containers if c.role is Role.GATEWAY)

    @property
    def pause_containers(self) -> tuple[str, ...]:
        """The `-net` containers, each holding a pod's network namespace and packet filter."""
        return tuple(c.name for c in self.containers if c.role in (Role.HOLDER, Role.GUARD))

    def services(self, node: str) -> tuple[str, ...]:
        """Return a node's containers in start order, its pause container first."""
        return tuple(c.name for c in self.containers if c.node == node)

    @property
    def several(self) -> bool:
        """Tell whether the cluster spans several machines."""
        return len(self.machines) > 1

    @cached_property
    def subnets(self) -> dict[str, IPv4Network]:
        """The subnet of each network."""
        return split_subnet(self.settings.subnet)

    def networks(self, kind: str) -> tuple[str, ...]:
        """Return the engine networks of a kind of node; on several machines, `front` is added."""
        return tuple(dict.fromkeys((*ATTACHED[kind], *(["front"] if self.several else []))))

    def container(self, name: str) -> LocatedName:
        """Return the engine's name of a container: ``citadelle-pg1`` for ``pg1``."""
        return self.there(f"{self.settings.cluster_name}-{name}", name)

    def service(self, name: str) -> LocatedName:
        """Return a container's Compose service name, located on the machine that runs it."""
        return self.there(name, name)

    def there(self, thing: str, name: str) -> LocatedName:
        """Return ``thing`` as a name located on the machine of the node or container ``name``."""
        return LocatedName(thing, self.machine(name.partition("-")[0]))

    def short(self, container: str) -> str:
        """Undo :meth:`container`: strip the cluster prefix, and the engine's leading ``/``."""
        return container.removeprefix("/").removeprefix(self.container(""))

    def address(self, node: str, network: str) -> IPv4Address:
        """Return the fixed address of a node on a network; KeyError if it is not attached."""
        kind = kind_of(node)
        if network not in self.networks(kind):
            raise KeyError(f"{node} is not on network {network}")
        index = int(node.removeprefix(kind) or 1)
        return self.subnets[network][FIRST_HOST[kind] + index - 1]

    def seen(self, node: str, network: str, by: str) -> IPv4Address:
        """Return a node's address as the node ``by`` sees it, as destination and as source.

        This is its own address on the same machine, and its machine's address from another one.
        """
        machine = self.machine(node)
        there = machine != self.machine(by)
        return IPv4Address(machine.address) if there else self.address(node, network)

    def pooler_addresses(self) -> list[IPv4Address]:
        """Return every address at which PostgreSQL may see a connection of PgBouncer."""
        return [*self.tunnelled_addresses(), *self.balancer_addresses()]

    def tunnelled_addresses(self) -> list[IPv4Address]:
        """Return PgBouncer's addresses as the load balancers announce them in the tunnel."""
        both = ((pooler, balancer) for pooler in self.pgbouncer for balancer in self.haproxy)
        return list(dict.fromkeys(self.seen(pooler, "pool", by) for pooler, by in both))

    def balancer_addresses(self) -> list[IPv4Address]:
        """Return the addresses at which PostgreSQL sees a load balancer that skips the tunnel.

        From another machine, a load balancer has the address of the PostgreSQL node beside it, if
        there is one: both call the same port (model/network/nat.py).
        """
        machines = {self.machine(node) for node in self.haproxy} if self.several else set()
        beside = (node for node in self.pg if self.machine(node) in machines)
        return [self.address(node, "pg") for node in (*self.haproxy, *beside)]

    def skips_tunnel(self, balancer: str, node: str) -> bool:
        """Tell whether a load balancer sends pooled connections straight to a PostgreSQL node."""
        chosen = self.settings.pooled_path_between_machines == "direct"
        return chosen or self.machine(balancer) == self.machine(node)

    def inside(self, node: str, network: str) -> LocatedName:
        """Return a node's own address, located on its machine: only there is it reachable."""
        return self.there(str(self.address(node, network)), node)

    def gateway_address(self, network: str) -> IPv4Address:
        """Return the bridge's address, which the cluster sees for a client on the host."""
        return self.subnets[network][1]

    @property
    def machines(self) -> tuple[Machine, ...]:
        """The servers, in the order of machines.yml."""
        return self.inventory.machines

    def machine(self, node: str) -> Machine:
        """Return the server that a node lives on, or where the tools run."""
        if node in self.nodes:
            return self.inventory.machine(node)
        return self.tools_on or self.inventory.machine(self.pg[0])

    @property
    def only_from(self) -> IPv4Network | None:
        """The only allowed client network when ports are published on loopback; else None.

        Local clients appear at the bridge's address, but some engine versions also let in a
        neighbour that routes to a container's own address through this machine.
        """
        loopback = IPv4Address(self.settings.bind_address).is_loopback
        return self.subnets["front"] if loopback and not self.several else None

    def bridge_within(self, networks: Iterable[str]) -> IPv4Address | None:
        """Return the bridge's address if the client networks include it by accident.

        While the engine's firewall rules are missing, its proxy shows every client at that address.
        """
        bridge = self.gateway_address("front")
        holding = [one for one in map(IPv4Network, networks) if bridge in one]
        meant = any(one.subnet_of(self.settings.subnet) or not one.prefixlen for one in holding)
        return bridge if holding and not (meant or self.only_from) else None

    def datacenter(self, node: str) -> str:
        """Return a node's datacentre."""
        return self.inventory.node(node).datacenter

    @property
    def preferred_datacenter(self) -> str:
        """The first datacentre: the primary lives there, commits are synchronous there."""
        return self.inventory.datacenters[0]

    def is_remote(self, node: str) -> bool:
        """Tell whether the node is outside the preferred datacentre."""
        return self.datacenter(node) != self.preferred_datacenter

    def share_rack(self, etcd: str, pg: str) -> bool:
        """Tell whether an etcd member and a PostgreSQL node fail together."""
        first = self.inventory.node(etcd)
        second = self.inventory.node(pg)
        return (first.datacenter, first.rack) == (second.datacenter, second.rack)

    def priority(self, node: str) -> int:
        """Return the failover priority of a PostgreSQL node (0: never promoted)."""
        return self.inventory.node(node).priority

    def reads_first(self, balancer: str) -> tuple[str, ...]:
        """Return the PostgreSQL nodes that a load balancer prefers for reads.

        These are the nodes of its datacentre, if it has any and HAPROXY_RO_PREFERENCE is `locale`.
        """
        near = tuple(node for node in self.pg if self.datacenter(node) == self.datacenter(balancer))
        return near if near and self.settings.haproxy_ro_preference == "locale" else self.pg

    def balancers_of(self, pooler: str) -> list[str]:
        """Return the load balancers in the order that a pooler prefers them.

        Its own machine's comes first, then those of its datacentre. The number decides between
        equals, so that two poolers do not choose the same one.
        """

        def distance(balancer: str) -> tuple[bool, bool, bool]:
            other_site = self.datacenter(balancer) != self.datacenter(pooler)
            other_machine = self.machine(balancer) != self.machine(pooler)
            return other_site, other_machine, balancer[-1] != pooler[-1]

        return sorted(self.haproxy, key=distance)

    def sync_priority(self, node: str) -> int:
        """Return a PostgreSQL node's priority as a synchronous standby (0: never one).

        Patroni replaces a standby as soon as one of higher priority streams (sync.py,
        _ReplicaList). Using two levels rather than `priority` keeps equivalent nodes from swapping.
        """
        if not self.is_remote(node):
            return 2
        return 0 if self.settings.remote_replication == "asynchrone" else 1

    @property
    def synchronous_nodes(self) -> int:
        """The number of standbys that a commit waits for.

        This is one, except with REMOTE_REPLICATION=synchrone: it is then large enough to include a
        remote standby, so that losing the preferred datacentre loses no commit.
        """
        preferred = [node for node in self.pg if not self.is_remote(node)]
        remote = len(self.pg) - len(preferred)
        everywhere = self.settings.remote_replication == "synchrone" and remote
        return len(preferred) if everywhere else 1

    @property
    def direct_connections(self) -> int:
        """The most connections that one PostgreSQL takes from applications on 5000 or 5001.

        This is what the PgBouncer pools leave; their session entries draw on it too.
        """
        s = self.settings
        return s.pg_max_connections - len(self.pgbouncer) * s.pooler_connections - PG_RESERVED

    @property
    def direct_per_address(self) -> int:
        """The direct connections that one client address gets at most."""
        return self.settings.haproxy_clients_per_address or address_share(self.direct_connections)

    @cached_property
    def endpoints(self) -> tuple[Endpoint, ...]:
        """Published services, the first node of each kind first."""
        return published_endpoints(self.settings, self.inventory)

    def client_endpoints(self, service: str) -> list[Endpoint]:
        """Return a service's endpoints in the order that clients try, the preferred site first."""
        points = [point for point in self.endpoints if point.service == service]
        return sorted(points, key=lambda point: self.is_remote(point.node))

    def endpoint(self, service: str, node: str) -> Endpoint:
        """Return one published service: ``rw``, ``ro``, ``admin`` or ``pooled``."""
        return next(e for e in self.endpoints if (e.service, e.node) == (service, node))


def split_subnet(subnet: IPv4Network) -> dict[str, IPv4Network]:
    """Split SUBNET into one /24 per network; `pool` and the small `out` share one."""
    dcs, pg, shared, front = subnet.subnets(new_prefix=24)
    pool, out = shared.subnets()
    return {"dcs": dcs, "pg": pg, "pool": pool, "front": front, "out": out}

"""The cluster's machines, networks, addresses and ports: one source, everything else derives."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from ipaddress import IPv4Address, IPv4Network

from citadelle.model.settings import Settings
from citadelle.model.topology.endpoints import Endpoint, published_endpoints
from citadelle.model.topology.inventory import Inventory, kind_of
from citadelle.model.topology.machine import LocatedName, Machine
from citadelle.model.topology.networks import ATTACHED, FIRST_HOST, subnets
from citadelle.model.topology.roles import COPY, OPERATOR, Container, Role

# PostgreSQL's reserves (config/patroni/patroni.yml.j2: eight), and a margin.
PG_RESERVED = 10
# All load balancers under one name: PgBouncer compares the whole `host=` with the certificate,
# so a list of two names would never match (seen with 1.24.1).
LOAD_BALANCERS = "haproxy"


def address_share(direct: int) -> int:
    """Return how many direct connections one address gets at most: others always find some."""
    return 3 * direct // 4


@dataclass(frozen=True)
class Topology:
    """Addresses, datacentres and ports of one cluster."""

    settings: Settings
    inventory: Inventory
    # Where the operator's tools run; unless somebody says so, beside the first PostgreSQL.
    tools_on: Machine | None = None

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
        """The node that watches all others, if there is one."""
        return self.of("watch")

    @property
    def vip(self) -> str:
        """The virtual address, without its mask; empty when there is none."""
        return str(self.settings.virtual_address.ip) if self.settings.virtual_address else ""

    @property
    def vip_nodes(self) -> tuple[str, ...]:
        """The load balancers whose machine may hold it: in its network, and with a pooler too."""
        if (wanted := self.settings.virtual_address) is None:
            return ()
        pooling = (machine for machine in map(self.machine, self.pgbouncer) if machine.address)
        able = {machine for machine in pooling if IPv4Address(machine.address) in wanted.network}
        return tuple(node for node in self.haproxy if self.machine(node) in able)

    @property
    def nodes(self) -> tuple[str, ...]:
        """Every node, in the order in which a cluster starts."""
        return tuple(node.name for node in self.inventory.nodes)

    @cached_property
    def containers(self) -> tuple[Container, ...]:
        """Every long-lived container; what holds a network comes before what lives in it."""
        pods = (*self.etcd, *self.pg, *self.backup, *self.watch)
        measured = (*self.pg, *self.pgbouncer) if self.watch else ()
        mirrored = self.backup if self.settings.backup_copy_address else ()
        locked = self.backup if self.settings.backup_s3_address else ()
        drilled = self.backup if self.settings.backup_drill else ()
        # One a machine, on the same address each time: wherever the primary is, it is beside it.
        beside = {self.machine(name): name for name in reversed(self.pg)}
        outward = self.settings.import_address or self.settings.catalog.foreign
        outward = outward or self.settings.ldap_address
        leading = sorted(beside.values()) if outward else ()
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
            *(Container(f"{name}-vip", Role.VIP, name) for name in self.vip_nodes),
            *(Container(f"{name}-metrics", Role.METRICS, name) for name in measured),
            *(Container(f"{name}-metrics", Role.DISK, name) for name in self.backup if self.watch),
            *(Container(name, Role.WATCH, name) for name in self.watch),
            *(Container(f"{name}-alerts", Role.ALERTS, name) for name in self.watch),
        )

    @property
    def container_names(self) -> tuple[str, ...]:
        """Their names, without the cluster's."""
        return tuple(c.name for c in self.containers)

    @property
    def consumers(self) -> tuple[Container, ...]:
        """Every container that reads delivered files, also those that live as long as a command."""
        copy = (Container(f"{node}-{COPY}", Role.COPY, node) for node in self.backup)
        return (*self.containers, OPERATOR, *copy)

    @property
    def gateways(self) -> tuple[str, ...]:
        """The doors of PostgreSQL's pods."""
        return tuple(c.name for c in self.containers if c.role is Role.GATEWAY)

    @property
    def pause_containers(self) -> tuple[str, ...]:
        """What holds the network namespaces of all pods, each with its packet filter."""
        return tuple(c.name for c in self.containers if c.role in (Role.HOLDER, Role.GUARD))

    def services(self, node: str) -> tuple[str, ...]:
        """Return a node's containers in the order in which they start: its network first."""
        return tuple(c.name for c in self.containers if c.node == node)

    @property
    def several(self) -> bool:
        """Tell whether the nodes are on servers of their own, and not together on this machine."""
        return len(self.machines) > 1

    @cached_property
    def subnets(self) -> dict[str, IPv4Network]:
        """Return the addresses of each network."""
        return subnets(self.settings.subnet)

    def networks(self, kind: str) -> tuple[str, ...]:
        """Return the engine's networks that a kind of node is on: one leads to other machines."""
        return tuple(dict.fromkeys((*ATTACHED[kind], *(["front"] if self.several else []))))

    def container(self, name: str) -> LocatedName:
        """Return the engine's name of a container: ``citadelle-pg1`` for ``pg1``."""
        return self.there(f"{self.settings.cluster_name}-{name}", name)

    def service(self, name: str) -> LocatedName:
        """Return a container's name for compose, which each machine is told of its own only."""
        return self.there(name, name)

    def there(self, thing: str, name: str) -> LocatedName:
        """Return the name of something that is where a node's or a container's machine is."""
        return LocatedName(thing, self.machine(name.partition("-")[0]))

    def short(self, container: str) -> str:
        """Return the name that :meth:`container` was given; the engine may say ``/`` before it."""
        return container.removeprefix("/").removeprefix(self.container(""))

    def address(self, node: str, network: str) -> IPv4Address:
        """Return the fixed address of a node on a network; KeyError if it is not attached."""
        kind = kind_of(node)
        if network not in self.networks(kind):
            raise KeyError(f"{node} is not on network {network}")
        index = int(node.removeprefix(kind) or 1)
        return self.subnets[network][FIRST_HOST[kind] + index - 1]

    def seen(self, node: str, network: str, by: str) -> IPv4Address:
        """Return the address at which a node is reached by another, and comes to it.

        Its own on the networks of one machine; its machine's from another.
        """
        machine = self.machine(node)
        there = machine != self.machine(by)
        return IPv4Address(machine.address) if there else self.address(node, network)

    def pooler_addresses(self) -> list[IPv4Address]:
        """Return the addresses that load balancers see PgBouncer at, and tell PostgreSQL."""
        both = ((pooler, balancer) for pooler in self.pgbouncer for balancer in self.haproxy)
        return list(dict.fromkeys(self.seen(pooler, "pool", by) for pooler, by in both))

    def inside(self, node: str, network: str) -> LocatedName:
        """Return a node's own address, where only its machine (and who enters it) finds it."""
        return self.there(str(self.address(node, network)), node)

    def gateway_address(self, network: str) -> IPv4Address:
        """Return the bridge's address: what the cluster sees of a client on the host."""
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
        """The only clients' addresses when ports are published on loopback; None: any.

        The engine shows this machine at the bridge's address, but some versions also let a
        neighbour through who routes to a container's own address by this machine.
        """
        loopback = IPv4Address(self.settings.bind_address).is_loopback
        return self.subnets["front"] if loopback and not self.several else None

    def bridge_within(self, networks: Iterable[str]) -> IPv4Address | None:
        """Return the bridge's address if some client networks hold it without meaning to.

        While the engine's firewall rules are missing, its proxy shows every client there.
        """
        bridge = self.gateway_address("front")
        holding = [one for one in map(IPv4Network, networks) if bridge in one]
        meant = any(one.subnet_of(self.settings.subnet) or not one.prefixlen for one in holding)
        return bridge if holding and not (meant or self.only_from) else None

    def datacenter(self, node: str) -> str:
        """Return where a node is."""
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
        first, second = self.inventory.node(etcd), self.inventory.node(pg)
        return (first.datacenter, first.rack) == (second.datacenter, second.rack)

    def priority(self, node: str) -> int:
        """Return the failover priority of a PostgreSQL node (0: never promoted)."""
        return self.inventory.node(node).priority

    def reads_first(self, balancer: str) -> tuple[str, ...]:
        """Return the PostgreSQL nodes that a load balancer sends reads to before the others.

        Those of its own datacentre, unless .env treats all alike or there is none.
        """
        near = tuple(node for node in self.pg if self.datacenter(node) == self.datacenter(balancer))
        return near if near and self.settings.haproxy_ro_preference == "locale" else self.pg

    def sync_priority(self, node: str) -> int:
        """Return the rank of a PostgreSQL node as a synchronous standby (0: never one).

        Patroni replaces one by another of a higher rank as soon as it streams (sync.py,
        _ReplicaList): two ranks, and not `priority`, so that equals do not swap.
        """
        if not self.is_remote(node):
            return 2
        return 0 if self.settings.remote_replication == "asynchrone" else 1

    @property
    def synchronous_nodes(self) -> int:
        """How many standbys a commit waits for.

        One; but with REMOTE_REPLICATION=synchrone as many as make one of them remote, whoever of
        the preferred datacentre is the primary: its loss then loses nothing.
        """
        preferred = [node for node in self.pg if not self.is_remote(node)]
        remote = len(self.pg) - len(preferred)
        everywhere = self.settings.remote_replication == "synchrone" and remote
        return len(preferred) if everywhere else 1

    @property
    def direct_connections(self) -> int:
        """The connections that one PostgreSQL takes at most from applications by 5000 or 5001.

        What is left once the PgBouncer have theirs; their session entries draw on it too.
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

    def endpoint(self, service: str, node: str) -> Endpoint:
        """Return one published service: ``rw``, ``ro``, ``admin`` or ``pooled``."""
        return next(e for e in self.endpoints if (e.service, e.node) == (service, node))

"""The state of the cluster at one moment: its problems, its warnings and its stable JSON."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field
from datetime import date
from typing import Any

from citadelle.backup import backups, repository
from citadelle.base import release
from citadelle.base.errors import CitadelleError
from citadelle.clients.engine import Container
from citadelle.clients.etcd import Member as EtcdMember
from citadelle.clients.patroni import Member
from citadelle.deploy import containers
from citadelle.model.topology import Topology
from citadelle.model.validation import inventory_rules
from citadelle.observe import diagnosis, words
from citadelle.observe.operations.maintenance_state import Maintenance

SERVICES = ("rw", "ro", "pooled", "admin", "watch")
# What a new replica cures.
NO_STANDBY = "pas de réplica synchrone"
CLOSED = "son port est fermé"


@dataclass(frozen=True)
class Status:
    """What was seen at one moment."""

    topology: Topology
    ca: str
    members: list[Member]
    etcd: list[EtcdMember]
    containers: dict[str, str]
    # By replica; one whose lag is unknown is absent.
    seconds: dict[str, float] = field(default_factory=dict)
    # Patroni's maintenance mode.
    paused: bool = False
    # Containers that the engine failed to start again.
    unstarted: list[str] = field(default_factory=list)
    # Poolers that run and let no application in, and why (French).
    refusals: dict[str, str] = field(default_factory=dict)
    # Load balancers that refused connections lately, and why (French).
    crowded: list[str] = field(default_factory=list)
    # Poolers that have paused databases (French).
    held: list[str] = field(default_factory=list)
    expiry: str | None = None
    # The images that run, by their identifiers.
    running: set[str] = field(default_factory=set)
    # Up to which day the images surely hold Debian's corrections.
    packages: date | None = None
    # Which primary each standby watches, to succeed it (docs/succession.md).
    watched: dict[str, str] = field(default_factory=dict)
    # Machines that do not answer, and what is said of it: nothing is known of what is there.
    silent: dict[str, str] = field(default_factory=dict)
    # What the last vault lacks (French).
    unkept: str | None = None
    # What the repository of backups holds; None without one that answers.
    saved: repository.Repository | None = None
    # What was begun, or should be tried: a drill, a change of version or of authority (French).
    unfinished: list[str] = field(default_factory=list)
    # What needs a person, each with its command (French); and the nodes with damaged pages.
    causes: list[str] = field(default_factory=list)
    damaged: list[str] = field(default_factory=list)
    # The machines that have the virtual address.
    vip_holders: list[str] = field(default_factory=list)
    # What the engine says of each container.
    inspected: dict[str, Container] = field(default_factory=dict, repr=False)
    # That changes wait, or that the cluster has drifted (French).
    pending: list[str] = field(default_factory=list)
    maintenance: Maintenance | None = None

    @property
    def drained(self) -> list[str]:
        """The nodes that stay stopped for their machine's maintenance."""
        return self.maintenance.nodes(self.topology) if self.maintenance else []

    @property
    def leader(self) -> str | None:
        """The running primary."""
        return next((m.name for m in self.members if m.role == "leader"), None)

    @property
    def better_etcd_leader(self) -> str | None:
        """The etcd member that had better lead; after a failover nobody has moved it yet."""
        return (
            diagnosis.better_etcd_leader(self.topology, self.leader, self.etcd)
            if self.leader
            else None
        )

    @property
    def failover_candidates(self) -> list[str]:
        """Who would succeed the primary within seconds, should it fall silent."""
        if any(member.alarm for member in self.etcd):
            return []
        return [node for node, whom in self.watched.items() if whom == self.leader]

    @property
    def closed(self) -> list[str]:
        """The poolers that run, and do not listen on their published port."""
        return [pooler for pooler, reason in self.refusals.items() if reason.startswith(CLOSED)]

    def lag_seconds(self, member: Member) -> float | None:
        """Return how late a member's data are, in seconds; None when unknown."""
        return 0.0 if member.role == "leader" else self.seconds.get(member.name)

    def promotable_without_loss(self, member: Member) -> bool:
        """Tell whether it could take over now with every acknowledged write.

        Every commit waited for it (Patroni's role comes from ``/sync`` in etcd, also while there
        is no primary), its PostgreSQL runs undamaged, etcd writes, and .env does not bar it.
        """
        ready = member.role == "sync_standby" and member.state in ("streaming", "running")
        ready &= member.name not in self.damaged and not any(m.alarm for m in self.etcd)
        return ready and member.name in self.topology.pg and self.topology.priority(member.name) > 0

    @property
    def new_containers(self) -> list[str]:
        """The containers that a running node lacks: this version has them, or .env, since then."""
        return [
            container.name
            for container in self.topology.containers
            if self.containers[container.name] == "absent"
            and self.containers[self.topology.services(container.node)[0]] != "absent"
        ]

    def problems(self, but: Collection[str] = ()) -> list[str]:
        """Return what keeps the cluster from being healthy, in French; empty when it is.

        ``but`` are containers that need not run.
        """
        found = [*self.causes, *containers.without_disk(self.inspected)]
        found += [f"{reason} (état inconnu)" for reason in self.silent.values()]
        found += [
            f"{container} : {words.state(word)}"
            for container, word in self.containers.items()
            if word not in ("healthy", containers.UNKNOWN) and container not in but
        ]
        found += [f"{pooler} : {reason}" for pooler, reason in self.refusals.items()]
        found += dict.fromkeys(m.problem for m in self.etcd if not m.healthy)
        found += [f"{m.name} n'a pas de voix (learner)" for m in self.etcd if m.learner]
        if sum(m.leader for m in self.etcd) != 1:
            found.append("etcd n'a pas un leader et un seul")
        return found + replication_problems(self.topology, self.members, self.paused)

    def summary(self) -> list[str]:
        """Return the problems for a person: without the symptoms of a lost or drained site."""
        lost = diagnosis.lost_sites(self.topology, self.containers)
        if lost and not self.leader:
            return self.causes
        nodes = (*self.drained, *(node for nodes in lost.values() for node in nodes))
        return [one for one in self.problems() if one in self.causes or not one.startswith(nodes)]

    def require(self, but: Collection[str] = (), *, complete: bool = True) -> Status:
        """Return itself; CitadelleError when it has other problems than ``but``.

        With ``complete`` false, containers that this version adds to nodes may be absent.
        """
        found = self.problems(() if complete else self.new_containers)
        if problems := "; ".join(problem for problem in found if problem not in but):
            raise CitadelleError(f"Cluster pas sain, rien de plus n'est touché : {problems}")
        return self

    def warnings(self) -> list[str]:
        """Return what will need somebody, in French: choices of places, refused clients, ends."""
        return [
            *([str(self.maintenance)] if self.maintenance else []),
            *inventory_rules.warned(self.topology),
            *self.held,
            *self.crowded,
            *backups.warnings(self.topology, self.saved),
            *self.unfinished,
            *self.pending,
            *filter(None, [self.expiry, self.unkept]),
        ]

    def as_json(self) -> dict[str, Any]:
        """Return the stable interface documented in docs/exploitation.md."""
        endpoints: dict[str, list[dict[str, Any]]] = {service: [] for service in SERVICES}
        for e in self.topology.endpoints:
            endpoints[e.service].append({"host": e.host, "port": e.port})
        return {
            "healthy": not self.problems(),
            "leader": self.leader,
            "members": [self._member_json(m) for m in self.members],
            "etcd": [{"name": m.name, "healthy": m.healthy, "leader": m.leader} for m in self.etcd],
            "better_etcd_leader": self.better_etcd_leader,
            "unstarted": self.unstarted,
            "endpoints": endpoints,
            "ca": self.ca,
            # Constant since the pods replace a dead primary; scripts may still read it.
            "fencer": {"wanted": False, "running": False},
            "packages_as_of": str(self.packages) if self.packages else None,
            "succession": {
                "seconds": self.topology.settings.succession_seconds,
                "heirs": self.failover_candidates,
            },
            "backups": repository.as_json(self.saved),
            "problems": self.problems(),
            "warnings": self.warnings(),
            "pending_changes": bool(self.pending),
            "maintenance": self.maintenance
            and {key: getattr(self.maintenance, key) for key in ("machine", "who", "since")},
            **release.as_json(),
            "silent_machines": [*self.silent],
            "virtual_address": (
                {"address": self.topology.vip, "holders": self.vip_holders}
                if self.topology.vip
                else None
            ),
        }

    def _member_json(self, member: Member) -> dict[str, Any]:
        dc = self.topology.datacenter(member.name) if member.name in self.topology.pg else None
        return {
            **vars(member),
            "dc": dc,
            "lag_seconds": self.lag_seconds(member),
            "promotable_without_loss": self.promotable_without_loss(member),
        }


def replication_problems(topology: Topology, members: list[Member], paused: bool) -> list[str]:
    """Return the problems that Patroni's view of the cluster shows, in French."""
    states = {m.name: m for m in members}
    found = [f"{node} absent du cluster PostgreSQL" for node in topology.pg if node not in states]
    if sum(m.role == "leader" and m.state == "running" for m in members) != 1:
        found.append("pas de primaire en service")
    found += [
        f"{m.name} ne réplique pas ({words.state(m.state)})"
        for m in members
        if m.role != "leader" and m.state != "streaming"
    ]
    if paused:
        found.append("Patroni est en pause, personne ne serait promu (« patronictl resume »)")
    if not any(m.role == "sync_standby" for m in members):
        found.append(NO_STANDBY)
    return found

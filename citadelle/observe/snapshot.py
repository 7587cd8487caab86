"""The state of the cluster at one moment, with its problems, its warnings and its JSON form."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from datetime import date
from typing import Any

from citadelle.backup import backups, repository
from citadelle.base import release
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import printable
from citadelle.clients.engine import Container
from citadelle.clients.etcd import Member as EtcdMember
from citadelle.clients.patroni import Member, PatroniRole, PatroniState
from citadelle.databases import access
from citadelle.deploy import containers
from citadelle.model.drift import Drift, Effect
from citadelle.model.problem import Problem, ProblemKind, joined
from citadelle.model.topology import Topology
from citadelle.model.validation import inventory_rules
from citadelle.observe import absence, diagnosis, drift, translate
from citadelle.observe.operations import Operation
from citadelle.observe.operations.maintenance_state import Maintenance
from citadelle.observe.probe import Trouble

SERVICES = ("rw", "ro", "pooled", "admin", "watch")


@dataclass(frozen=True)
class Status:
    """The observed state of the cluster. The messages that it holds are in French."""

    topology: Topology
    ca: str
    members: list[Member]
    etcd: list[EtcdMember]
    containers: dict[str, str]
    # The lag of each replica; a replica whose lag is unknown is left out.
    seconds: dict[str, float] = field(default_factory=dict)
    # Whether Patroni is in maintenance mode.
    paused: bool = False
    # The containers that the engine failed to restart.
    unstarted: list[str] = field(default_factory=list)
    # The running poolers that accept no application.
    refusals: list[Problem] = field(default_factory=list)
    # Why the poolers refuse APP_USER, if the cause is that application's own.
    application_trouble: Trouble | None = None
    # The declared databases that refuse logins or writes; None if the primary did not say.
    closed_databases: Mapping[str, access.Refusal] | None = field(default_factory=dict)
    # The databases that no longer follow the server from which they are imported.
    stalled_imports: list[str] = field(default_factory=list)
    # The endpoints by which a client does not get in, although the cluster has no other problem.
    closed_entries: list[str] = field(default_factory=list)
    # What was changed through the proxies' sockets and the poolers' consoles.
    runtime_drift: list[Drift] = field(default_factory=list)
    # What was changed by SQL; only `invoke status` reads it, with the pending changes.
    catalog_drift: list[Drift] = field(default_factory=list)
    # Warnings on the load balancers that recently refused connections.
    crowded: list[str] = field(default_factory=list)
    # Warnings on the poolers that have paused databases.
    held: list[str] = field(default_factory=list)
    expiry: str | None = None
    # The IDs of the images in use.
    running: set[str] = field(default_factory=set)
    # The day up to which the images are known to include Debian's security updates.
    packages: date | None = None
    # The day of Debian testing's index, if it had expired when the images took packages from it.
    testing: date | None = None
    # The primary that each standby's failover agent monitors (docs/succession.md).
    watched: dict[str, str] = field(default_factory=dict)
    # The unreachable machines, each with its message; their containers' state is unknown.
    silent: dict[str, str] = field(default_factory=dict)
    # A warning on what the last vault lacks.
    unkept: str | None = None
    # The contents of the backup repository; None if there is none or it does not answer.
    saved: repository.Repository | None = None
    # Warnings on unfinished or overdue work, such as a restore drill, an upgrade or a CA rotation.
    unfinished: list[str] = field(default_factory=list)
    # The problems that need an operator, each with its command; then the damaged nodes.
    causes: list[Problem] = field(default_factory=list)
    damaged: list[str] = field(default_factory=list)
    # The machines that hold the virtual address.
    vip_holders: list[str] = field(default_factory=list)
    # The engine's description of each container.
    inspected: dict[str, Container] = field(default_factory=dict, repr=False)
    # Warnings that changes are pending, or that the cluster has drifted.
    pending: list[str] = field(default_factory=list)
    # Full disks make the cluster unhealthy, but must not block the operations that replace them.
    full_disks: list[str] = field(default_factory=list)
    # The last day's unplanned promotion, with the keys `time`, `node` and `cause`.
    last_failover: dict[str, str] | None = None
    maintenance: Maintenance | None = None
    operations: list[Operation] = field(default_factory=list)

    @property
    def drained(self) -> list[str]:
        """The nodes that stay stopped for their machine's maintenance."""
        return self.maintenance.nodes(self.topology) if self.maintenance else []

    @property
    def leader(self) -> str | None:
        """The running primary."""
        return next((m.name for m in self.members if m.is_leader), None)

    @property
    def better_etcd_leader(self) -> str | None:
        """The etcd member that should be leader, if the current one is badly placed."""
        return (
            diagnosis.better_etcd_leader(self.topology, self.leader, self.etcd)
            if self.leader
            else None
        )

    @property
    def failover_candidates(self) -> list[str]:
        """The standbys that would take over within seconds if the primary stopped answering."""
        if any(member.alarm for member in self.etcd):
            return []
        return [node for node, target in self.watched.items() if target == self.leader]

    @property
    def closed(self) -> list[str]:
        """The running poolers that do not listen on their published port."""
        return [one.subject for one in self.refusals if one.kind is ProblemKind.POOLER_CLOSED]

    def lag_seconds(self, member: Member) -> float | None:
        """Return a member's replication lag in seconds, or None if it is unknown."""
        return 0.0 if member.is_leader else self.seconds.get(member.name)

    def promotable_without_loss(self, member: Member) -> bool:
        """Return whether a member could be promoted now without losing an acknowledged write.

        It must be the synchronous standby (Patroni reads that role from ``/sync`` in etcd, even
        without a primary), running and undamaged. etcd must accept writes, and .env must allow it.
        """
        ready = member.is_sync_standby and member.state in (
            PatroniState.STREAMING,
            PatroniState.RUNNING,
        )
        ready &= member.name not in self.damaged and not any(m.alarm for m in self.etcd)
        return ready and member.name in self.topology.pg and self.topology.priority(member.name) > 0

    @property
    def new_containers(self) -> list[str]:
        """The containers that existing nodes lack, because a new version or .env added them."""
        return [
            container.name
            for container in self.topology.containers
            if self.containers[container.name] == "absent"
            and self.topology.is_present(container.name)
            and self.containers[self.topology.services(container.node)[0]] != "absent"
        ]

    def problems(self, but: Collection[str] = ()) -> list[Problem]:
        """Return the faults of the cluster itself.

        ``but`` lists the containers that need not run.
        """
        problems = [*self.causes, *containers.without_disk(self.inspected)]
        for machine, reason in self.silent.items():
            text = f"{reason} (état inconnu)"
            problems.append(Problem(ProblemKind.SILENT_MACHINE, text, machine=machine))
        for container, state in self.containers.items():
            if state not in ("healthy", containers.UNKNOWN) and container not in but:
                text = f"{container} : {translate.state(state)}"
                problems.append(Problem(ProblemKind.CONTAINER_DOWN, text, container))
        problems += self.refusals
        problems += _etcd_problems(self.etcd)
        problems += replication_problems(self.topology, self.members, self.paused)
        return problems

    def has(self, kind: ProblemKind) -> bool:
        """Tell whether the cluster has a problem of this kind."""
        return any(problem.kind is kind for problem in self.problems())

    def obstacles(self, but: Collection[str] = (), without: Collection[str] = ()) -> list[Problem]:
        """Return the problems that block planned operations: all but those of the absent nodes.

        ``without`` lists other nodes or containers to disregard.
        """
        absent = self.topology.absence
        ignored = {*absent.names, *without}

        def is_expected(problem: Problem) -> bool:
            if problem.kind is ProblemKind.SILENT_MACHINE:
                return problem.machine in absent.silent
            if problem.kind is ProblemKind.NO_STANDBY:
                return not ignored.isdisjoint(self.topology.pg)
            return problem.concerns(ignored)

        return [problem for problem in self.problems(but) if not is_expected(problem)]

    def access_problems(self) -> list[str]:
        """Return, in French, what is closed to clients; the cluster itself may be well."""
        found = [*access.messages(self.closed_databases or {})]
        if self.closed_databases is None and not self.problems():
            found.append(
                f"{self.leader} n'a pas dit si les bases acceptent connexions et écritures : "
                f"relancez, puis voyez « invoke logs --node {self.leader} »"
            )
        # The catalog does not show every cause; nor is a database closed on purpose a problem.
        if (trouble := self.application_trouble) and trouble.login_refused and not found:
            found.append(f"{trouble.reason} (« invoke plan »)")
        closing = (one for one in self.runtime_drift if one.effect is Effect.CLOSES)
        found += self.full_disks
        return found + ([f"{one} : {one.remedy}" for one in closing] or self.closed_entries)

    def import_problems(self) -> list[str]:
        """Return, in French, the stalled imports, which fill the disk of another server."""
        return [
            printable(
                f"la base « {name} » ne suit plus l'ancien serveur, qui garde son WAL : "
                f"« invoke db.import {shlex.quote(name)} » dit ce qui l'arrête"
            )
            for name in self.stalled_imports
        ]

    @property
    def healthy(self) -> bool:
        """Whether the cluster is well, its databases take logins and writes, and imports follow."""
        return not (self.problems() or self.access_problems() or self.stalled_imports)

    def summary(self) -> list[str]:
        """Return the problems to display, without the symptoms of a lost site or drained nodes."""
        lost = diagnosis.lost_sites(self.topology, self.containers)
        if lost and not self.leader:
            return [cause.text for cause in self.causes]
        explained = set(self.drained).union(*lost.values())
        shown = [
            problem.text
            for problem in self.problems()
            if problem in self.causes or not problem.concerns(explained)
        ]
        return shown + self.access_problems() + self.import_problems()

    def require(
        self,
        but: Collection[ProblemKind] = (),
        *,
        complete: bool = True,
        without: Collection[str] = (),
    ) -> Status:
        """Return this status, or raise CitadelleError if it has a problem of a kind not in ``but``.

        If ``complete`` is false, the containers that this version adds to nodes may be absent.
        The problems of the nodes in ``without`` do not count.
        """
        obstacles = self.obstacles(() if complete else self.new_containers, without)
        if problems := joined(problem for problem in obstacles if problem.kind not in but):
            raise CitadelleError(f"Cluster pas sain, rien de plus n'est touché : {problems}")
        return self

    def warnings(self) -> list[str]:
        """Return, in French, what will need attention: placement, refusals, backups, expiries."""
        lesser = [one for one in self.runtime_drift if one.effect is not Effect.CLOSES]
        repository_is_absent = any(
            self.topology.machine(node).name in self.silent for node in self.topology.backup
        )
        return [
            *absence.stopped_services(self.topology, self.silent),
            *(" ".join(operation.message.splitlines()) for operation in self.operations),
            *inventory_rules.warnings(self.topology),
            *self.held,
            *drift.warnings([*self.catalog_drift, *lesser]),
            *self.crowded,
            *([] if repository_is_absent else backups.warnings(self.topology, self.saved)),
            *self.unfinished,
            *self.pending,
            *absence.notes(self.topology),
            *filter(None, [self.expiry, self.unkept]),
        ]

    def as_json(self) -> dict[str, Any]:
        """Return the stable interface documented in docs/scripts.md."""
        endpoints: dict[str, list[dict[str, Any]]] = {service: [] for service in SERVICES}
        for e in self.topology.endpoints:
            endpoints[e.service].append({"host": e.host, "port": e.port})
        return {
            "healthy": self.healthy,
            "leader": self.leader,
            "members": [self._member_json(m) for m in self.members],
            "etcd": [{"name": m.name, "healthy": m.healthy, "leader": m.leader} for m in self.etcd],
            "better_etcd_leader": self.better_etcd_leader,
            "unstarted": self.unstarted,
            "endpoints": endpoints,
            "ca": self.ca,
            "packages_as_of": str(self.packages) if self.packages else None,
            "succession": {
                "seconds": self.topology.settings.succession_seconds,
                "heirs": self.failover_candidates,
            },
            "last_failover": self.last_failover,
            "backups": repository.as_json(self.saved),
            "problems": [
                *map(str, self.problems()),
                *self.access_problems(),
                *self.import_problems(),
            ],
            "warnings": self.warnings(),
            "pending_changes": bool(self.pending),
            "maintenance": self.maintenance
            and {key: getattr(self.maintenance, key) for key in ("machine", "who", "since")},
            "operations": [{"kind": one.kind, "command": one.command} for one in self.operations],
            **release.as_json(),
            "silent_machines": [*self.silent],
            "absent_nodes": sorted(self.topology.absence.names),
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


def _etcd_problems(members: list[EtcdMember]) -> list[Problem]:
    problems = []
    for member in members:
        if member.healthy:
            continue
        if member.alarm:
            problem = Problem(ProblemKind.ETCD_ALARM, member.problem)
        else:
            problem = Problem(ProblemKind.ETCD_MEMBER, member.problem, member.name)
        if problem not in problems:  # every member reports the same alarm
            problems.append(problem)
    for member in members:
        if member.learner:
            text = f"{member.name} n'a pas de voix (learner)"
            problems.append(Problem(ProblemKind.ETCD_MEMBER, text, member.name))
    if sum(member.leader for member in members) != 1:
        problems.append(Problem(ProblemKind.ETCD_LEADER, "etcd n'a pas un leader et un seul"))
    return problems


def replication_problems(topology: Topology, members: list[Member], paused: bool) -> list[Problem]:
    """Return the problems that Patroni's view of the cluster shows."""
    problems = []
    names = {member.name for member in members}
    for node in topology.pg:
        if node not in names:
            text = f"{node} absent du cluster PostgreSQL"
            problems.append(Problem(ProblemKind.NOT_REPLICATING, text, node))
    if sum(m.is_leader and m.state == PatroniState.RUNNING for m in members) != 1:
        problems.append(Problem(ProblemKind.NO_PRIMARY, "pas de primaire en service"))
    for member in members:
        if not member.is_leader and not member.is_streaming:
            text = f"{member.name} ne réplique pas ({translate.state(member.state)})"
            problems.append(Problem(ProblemKind.NOT_REPLICATING, text, member.name))
    if paused:
        text = "Patroni est en pause, personne ne serait promu (« patronictl resume »)"
        problems.append(Problem(ProblemKind.PATRONI_PAUSED, text))
    if not any(member.is_sync_standby for member in members):
        problems.append(Problem(ProblemKind.NO_STANDBY, "pas de réplica synchrone"))
    elif returning := returning_standby(topology, members):
        text = f"{returning} n'a pas encore repris sa place de réplica synchrone"
        problems.append(Problem(ProblemKind.UNFIT_STANDBY, text, returning))
    return problems


def returning_standby(topology: Topology, members: list[Member]) -> str:
    """Return a node of the preferred datacentre that is about to replace a remote standby."""
    near = [m for m in members if m.name in topology.pg and not topology.is_remote(m.name)]
    if any(m.is_sync_standby for m in near):
        return ""
    streaming = (m.name for m in near if m.role == PatroniRole.REPLICA and m.is_streaming)
    return next((name for name in streaming if topology.priority(name)), "")

"""The state of the cluster at one moment, with its findings and its JSON form."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from datetime import date
from typing import Any

from citadelle.backup import repository
from citadelle.base import release
from citadelle.base.errors import CitadelleError
from citadelle.clients.engine import Container
from citadelle.clients.etcd import Member as EtcdMember
from citadelle.clients.patroni import Member, PatroniState
from citadelle.databases import access
from citadelle.deploy import containers
from citadelle.model.drift import Drift, Effect
from citadelle.model.finding import Code, Finding, Severity, coded, joined
from citadelle.model.topology import Topology
from citadelle.observe import diagnosis, drift, judgement
from citadelle.observe.operations import Operation
from citadelle.observe.operations.maintenance_state import Maintenance
from citadelle.observe.probe import Trouble

SERVICES = ("rw", "ro", "pooled", "admin", "watch")


@dataclass(frozen=True)
class Status:
    """The observed state of the cluster. Its methods select findings, for each kind of reader."""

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
    # The findings that took more than the fields below to make, in the order in which to show them.
    diagnosed: list[Finding] = field(default_factory=list)
    # The running poolers that accept no application.
    refusals: list[Finding] = field(default_factory=list)
    # Why the poolers refuse APP_USER, if the cause is that application's own.
    application_trouble: Trouble | None = None
    # The declared databases that refuse logins or writes.
    closed_databases: Mapping[str, access.Refusal] = field(default_factory=dict)
    # What was changed through the proxies' sockets and the poolers' consoles.
    runtime_drift: list[Drift] = field(default_factory=list)
    # What was changed by SQL; only `invoke status` reads it, with the pending changes.
    catalog_drift: list[Drift] = field(default_factory=list)
    # The IDs of the images in use.
    running: set[str] = field(default_factory=set)
    # The day up to which the images are known to include Debian's security updates.
    packages: date | None = None
    # The day of Debian testing's index, if it had expired when the images took packages from it.
    testing: date | None = None
    # The primary that each standby's failover agent monitors (docs/failover.md).
    watched: dict[str, str] = field(default_factory=dict)
    # The unreachable machines, each with its message; their containers' state is unknown.
    silent: dict[str, str] = field(default_factory=dict)
    # The contents of the backup repository; None if there is none or it does not answer.
    saved: repository.Repository | None = None
    # The machines that hold the virtual address.
    vip_holders: list[str] = field(default_factory=list)
    # The engine's description of each container.
    inspected: dict[str, Container] = field(default_factory=dict, repr=False)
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
        return [one.subject for one in self.refusals if one.code is Code.POOLER_CLOSED]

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
        damaged = [one.subject for one in self.diagnosed if one.code is Code.DAMAGED]
        ready &= member.name not in damaged and not any(m.alarm for m in self.etcd)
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

    @property
    def causes(self) -> list[Finding]:
        """The failures whose cause is known; the other ones may be their symptoms."""
        return [one for one in self.diagnosed if one.severity is Severity.FAILURE]

    def problems(self, but: Collection[str] = ()) -> list[Finding]:
        """Return the failures of the cluster itself; the containers in ``but`` need not run."""
        return [
            *self.causes,
            *containers.without_disk(self.inspected),
            *judgement.machines(self.silent),
            *judgement.containers(self.containers, but),
            *self.refusals,
            *judgement.etcd(self.etcd),
            *judgement.replication(self.topology, self.members, self.paused),
        ]

    def findings(self) -> list[Finding]:
        """Return every finding, the failures first."""
        operations = (" ".join(one.message.splitlines()) for one in self.operations)
        lesser = [one for one in self.runtime_drift if one.effect is not Effect.CLOSES]
        return [
            *self.problems(),
            *coded(Code.UNFINISHED_OPERATION, operations),
            *(one for one in self.diagnosed if one.severity is not Severity.FAILURE),
            *coded(Code.DRIFT_COUNT, drift.warnings([*self.catalog_drift, *lesser])),
        ]

    def select(self, *codes: Code) -> list[Finding]:
        """Return the findings that have one of these codes."""
        return [one for one in self.findings() if one.code in codes]

    def has(self, code: Code) -> bool:
        """Tell whether the cluster has a finding with this code."""
        return bool(self.select(code))

    def obstacles(self, but: Collection[str] = (), without: Collection[str] = ()) -> list[Finding]:
        """Return the problems that block planned operations: all but those of the absent nodes.

        ``without`` lists other nodes or containers to disregard.
        """
        absent = self.topology.absence
        ignored = {*absent.names, *without}

        def is_expected(problem: Finding) -> bool:
            if problem.code is Code.SILENT_MACHINE:
                return problem.machine in absent.silent
            if problem.code is Code.NO_STANDBY:
                return not ignored.isdisjoint(self.topology.pg)
            return problem.concerns(ignored)

        return [problem for problem in self.problems(but) if not is_expected(problem)]

    def require(
        self, but: Collection[Code] = (), *, complete: bool = True, without: Collection[str] = ()
    ) -> Status:
        """Return this status, or raise CitadelleError for an obstacle whose code is not in ``but``.

        If ``complete`` is false, the containers that this version adds to nodes may be absent.
        The problems of the nodes in ``without`` do not count.
        """
        obstacles = self.obstacles(() if complete else self.new_containers, without)
        if problems := joined(problem for problem in obstacles if problem.code not in but):
            raise CitadelleError(f"Cluster pas sain, rien de plus n'est touché : {problems}")
        return self

    def access_problems(self) -> list[str]:
        """Return, in French, what is closed to clients; the cluster itself may be well."""
        found = (one for one in self.diagnosed if one.severity is Severity.UNHEALTHY)
        return [str(one) for one in found if one.code is not Code.STALLED_IMPORT]

    @property
    def healthy(self) -> bool:
        """Whether the cluster is well, its databases take logins and writes, and imports follow."""
        return not _unhealthy(self.findings())

    def report(self) -> list[Finding]:
        """Return the findings to display, without the symptoms of a lost site or drained nodes."""
        lost = diagnosis.lost_sites(self.topology, self.containers)
        explained, causes = set(self.drained).union(*lost.values()), self.causes

        def is_symptom(finding: Finding) -> bool:
            if finding in causes:
                return False
            if lost and not self.leader:
                return finding.severity <= Severity.UNHEALTHY
            return finding.severity is Severity.FAILURE and finding.concerns(explained)

        return [one for one in self.findings() if not is_symptom(one)]

    def summary(self) -> list[str]:
        """Return, in French, why the cluster is not healthy."""
        return _unhealthy(self.report())

    def warnings(self) -> list[str]:
        """Return, in French, what will need attention."""
        shown = (Severity.URGENT, Severity.WARNING)
        return [str(one) for one in self.findings() if one.severity in shown]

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
            "problems": _unhealthy(self.findings()),
            "warnings": self.warnings(),
            "pending_changes": self.has(Code.PENDING_CHANGES),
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


def _unhealthy(findings: list[Finding]) -> list[str]:
    return [str(one) for one in findings if one.severity <= Severity.UNHEALTHY]
